//! The control file, through which the runner requests faults. The runner writes it and the library maps it.
//!
//! ```text
//!  0         8                 16              24                  32             40
//!  │ alive   │ flush delay, ms │ flushes fail  │ wall clock + ms   │ disk full      │     native-endian u64; the clock is i64
//!
//!  40             48              56                                       64
//!  │ flushes hang │ output stalls │ lookups: 0 work, 1 fail, 2 time out    │
//! ```

use std::fs::OpenOptions;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use crate::real;

/// The value that shows that the library is loaded.
const ALIVE: u64 = 0x6475_6f6c_6f67;

#[repr(C)]
struct Control {
    alive: AtomicU64,
    flush_delay_ms: AtomicU64,
    flush_fails: AtomicU64,
    clock_offset_ms: AtomicI64,
    no_space: AtomicU64,
    flush_hangs: AtomicU64,
    output_stalls: AtomicU64,
    dns: AtomicU64,
}

/// `None` if the runner did not name a control file.
static CONTROL: OnceLock<Option<&'static Control>> = OnceLock::new();

fn control() -> Option<&'static Control> {
    *CONTROL.get_or_init(map)
}

/// Returns the offset without waiting for another thread that is mapping the file.
pub fn clock_offset_ms() -> i64 {
    CONTROL.get().copied().flatten().map_or(0, |control| control.clock_offset_ms.load(Ordering::Relaxed))
}

pub fn flush_delay() -> Duration {
    Duration::from_millis(control().map_or(0, |control| control.flush_delay_ms.load(Ordering::Relaxed)))
}

pub fn flush_fails() -> bool {
    control().is_some_and(|control| control.flush_fails.load(Ordering::Relaxed) != 0)
}

pub fn has_capacity() -> bool {
    control().is_none_or(|control| control.no_space.load(Ordering::Relaxed) == 0)
}

pub fn wait_for_disk() {
    wait_while(|control| &control.flush_hangs);
}

pub fn wait_for_log_reader() {
    wait_while(|control| &control.output_stalls);
}

fn wait_while(flag: fn(&Control) -> &AtomicU64) {
    while control().is_some_and(|control| flag(control).load(Ordering::Relaxed) != 0) {
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The time after which a lookup fails. `None` if lookups work.
pub fn lookup_failure_delay() -> Option<Duration> {
    /// The default of `resolv.conf`.
    const TIMEOUT: Duration = Duration::from_secs(5);
    match control()?.dns.load(Ordering::Relaxed) {
        0 => None,
        1 => Some(Duration::ZERO),
        _ => Some(TIMEOUT),
    }
}

/// Runs when the library is loaded, so that the first clock read already has the offset.
extern "C" fn begin() {
    control();
}

#[used]
#[unsafe(link_section = ".init_array")]
static BEGIN: extern "C" fn() = begin;

fn map() -> Option<&'static Control> {
    const READ_WRITE: i32 = 1 | 2;
    const SHARED: i32 = 1;
    let file = OpenOptions::new().read(true).write(true).open(std::env::var_os("DUOLOG_CHAOS_CONTROL")?).ok()?;
    let length = size_of::<Control>();
    if file.metadata().ok()?.len() < length as u64 {
        return None;
    }
    // SAFETY: a mapping of a file that is long enough; it stays for the life of the process, and all access is atomic.
    let control = unsafe {
        let at = real::mmap(std::ptr::null_mut(), length, READ_WRITE, SHARED, file.as_raw_fd(), 0);
        if at as isize == -1 {
            return None;
        }
        &*at.cast::<Control>()
    };
    control.alive.store(ALIVE, Ordering::Relaxed);
    Some(control)
}
