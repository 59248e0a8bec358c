//! Replaces `getrandom` and `clock_gettime` of the C library on the simulation's thread.
//!
//! No crate needs an injected clock or random generator: hash maps, UUIDs, election timeouts and every `Instant::now()`
//! follow the seed. Other threads use the real functions.
//!
//! Each node has its own wall clock, which may be wrong. The calling runtime identifies the node.
#![allow(unsafe_code, reason = "two functions of the C library are replaced")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::{c_int, c_uint, c_void};
use std::time::Duration;

use libc::{clockid_t, size_t, ssize_t, timespec};
use tokio::runtime::{Handle, Id};

use crate::random::Random;

/// The time at which every simulation begins: 2026-01-01T00:00:00Z.
const EPOCH_S: i64 = 1_767_225_600;

thread_local! {
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
    /// Nanoseconds since the start.
    static NOW: Cell<u64> = const { Cell::new(0) };
    /// The node of each runtime, newest last.
    static RUNTIMES: RefCell<Vec<(Id, u32)>> = const { RefCell::new(Vec::new()) };
    /// For each node with a wrong clock: the clock and the time at which it was set.
    static WALL_CLOCKS: RefCell<BTreeMap<u32, (WallClock, u64)>> = const { RefCell::new(BTreeMap::new()) };
}

/// The error of a wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WallClock {
    /// The initial offset.
    pub offset_ns: i64,
    /// The drift in parts per million.
    pub drift_ppm: i64,
    /// The maximum offset.
    pub max_ns: i64,
}

impl WallClock {
    fn offset_ns(self, age_ns: u64) -> i64 {
        let drifted = i64::try_from(age_ns / 1_000_000).unwrap_or(0) * self.drift_ppm;
        (self.offset_ns + drifted).clamp(-self.max_ns, self.max_ns)
    }
}

/// Assigns this thread to the simulation of `seed`.
pub(crate) fn begin(seed: u64) {
    // Some libraries look the functions up at run time. The linker exports them because the C library defines them too.
    for (name, own) in [(c"getrandom", getrandom as *mut c_void), (c"clock_gettime", clock_gettime as *mut c_void)] {
        // SAFETY: the name is a C string.
        assert_eq!(unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) }, own, "{name:?} is not replaced");
    }
    RANDOM.set(Some(seed));
    NOW.set(0);
}

/// Gives this thread the real functions back.
pub(crate) fn end() {
    RANDOM.set(None);
}

/// The virtual time since the start. It is zero on other threads.
pub(crate) fn now() -> Duration {
    Duration::from_nanos(NOW.get())
}

/// Moves the clock.
pub(crate) fn set_now(elapsed: Duration) {
    NOW.set(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX));
}

/// Assigns a runtime to `node`.
pub(crate) fn assign(id: Id, node: u32) {
    RUNTIMES.with_borrow_mut(|runtimes| {
        runtimes.retain(|(_, known)| *known != node);
        runtimes.push((id, node));
    });
}

/// The node of the running task, if any.
pub fn current_node() -> Option<u32> {
    let id = Handle::try_current().ok()?.id();
    RUNTIMES.with_borrow(|runtimes| runtimes.iter().find(|(known, _)| *known == id).map(|(_, node)| *node))
}

/// Sets the error of a node's wall clock.
pub fn set_wall_clock(node: u32, clock: WallClock) {
    WALL_CLOCKS.with_borrow_mut(|clocks| clocks.insert(node, (clock, NOW.get())));
}

/// The wall clock offset of the calling node.
fn wall_offset_ns() -> i64 {
    let is_any_wrong = WALL_CLOCKS.with_borrow(|clocks| !clocks.is_empty());
    let Some(node) = is_any_wrong.then(current_node).flatten() else { return 0 };
    WALL_CLOCKS.with_borrow(|clocks| {
        let wrong = clocks.get(&node).map(|(clock, set_at)| clock.offset_ns(NOW.get().saturating_sub(*set_at)));
        wrong.unwrap_or(0)
    })
}

fn is_simulated() -> bool {
    RANDOM.get().is_some()
}

fn fill(bytes: &mut [u8]) {
    let mut random = Random::new(RANDOM.get().unwrap_or_default());
    for chunk in bytes.chunks_mut(8) {
        let word = random.next_u64().to_le_bytes();
        chunk.copy_from_slice(&word[..chunk.len()]);
    }
    RANDOM.set(Some(random.state()));
}

/// As getrandom(2).
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if !is_simulated() {
        // SAFETY: guaranteed by the caller.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as ssize_t;
    }
    // SAFETY: guaranteed by the caller.
    fill(unsafe { std::slice::from_raw_parts_mut(buffer.cast(), length) });
    length as ssize_t
}

/// As clock_gettime(2).
///
/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    if !is_simulated() {
        // SAFETY: guaranteed by the caller.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    let mut now = EPOCH_S * 1_000_000_000 + NOW.get().cast_signed();
    if matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) {
        now += wall_offset_ns();
    }
    // SAFETY: guaranteed by the caller.
    unsafe { *time = timespec { tv_sec: now / 1_000_000_000, tv_nsec: now % 1_000_000_000 } };
    0
}
