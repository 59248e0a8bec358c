//! An `LD_PRELOAD` library for chaos tests. It simulates slow, hung and failing disks, the loss of unflushed data, wall
//! clock errors, DNS outages and a stalled reader of the output.
//!
//! The library wraps C library functions. It keeps a copy of the durable data in a shadow directory:
//!
//! ```text
//!  shadow/content/INODE   the file as of its last fsync or fdatasync
//!  shadow/names/INODE     a directory's names as of its last fsync: a line "INODE KIND NAME" each, d or f
//!  shadow/removed/INODE   a removed file, until its directory is flushed
//! ```
//!
//! After SIGKILL, the runner reverts the data to a state that a power loss could have left (the runner's `power.rs`). A
//! page is marked after it is written and copied after it is flushed, so the shadow contains all flushed data.
//! Pages are tracked by inode, so a write with `O_DIRECT` also stays unflushed until any handle of its file is flushed.
//!
//! The library has no dependencies, because the runner's build script compiles it standalone and embeds the result.

mod clock;
mod control;
mod disk;
mod real;

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_long, c_void};

use real::{Iovec, Timespec, Timeval};

thread_local! {
    /// Set while the library does its own I/O, which bypasses the wrappers.
    static INSIDE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with the wrappers bypassed. Does nothing on a reentrant call.
fn untracked(work: impl FnOnce()) {
    let entered = INSIDE.try_with(|inside| !inside.replace(true)).unwrap_or(false);
    if entered {
        let errno = real::errno();
        work();
        real::set_errno(errno);
        let _ = INSIDE.try_with(|inside| inside.set(false));
    }
}

/// On a full disk, a write longer than this is a short write. Any other write fails.
const SHORT_WRITE_BYTES: usize = 4_096;

/// The number of bytes that fit, or `None` if the write must fail.
fn room(fd: c_int, length: usize) -> Option<usize> {
    let mut is_full = false;
    if !control::has_capacity() {
        untracked(|| is_full = disk::is_watched(fd));
    }
    match is_full {
        false => Some(length),
        true if length > SHORT_WRITE_BYTES => Some(length / 2),
        true => None,
    }
}

/// Blocks a write to the standard output or the standard error while their reader stalls, as a full pipe does.
fn wait_for_reader(fd: c_int) {
    if matches!(fd, 1 | 2) {
        control::wait_for_log_reader();
    }
}

fn no_space() -> isize {
    real::set_errno(real::ENOSPC);
    -1
}

/// Marks the bytes that a call wrote. If `at` is `None`, they started at the previous file position.
fn wrote(fd: c_int, at: Option<i64>, result: isize) -> isize {
    if result > 0 {
        untracked(|| disk::wrote(fd, at, result as u64));
    }
    result
}

/// # Safety
/// Same contract as `write(2)`. Every wrapper here has the contract of the function that it replaces.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, length: usize) -> isize {
    wait_for_reader(fd);
    room(fd, length).map_or_else(no_space, |room| wrote(fd, None, unsafe { real::write(fd, buffer, room) }))
}

/// # Safety
/// As `writev(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn writev(fd: c_int, slices: *const Iovec, count: c_int) -> isize {
    wait_for_reader(fd);
    // Short writes are not simulated here.
    room(fd, 0).map_or_else(no_space, |_| wrote(fd, None, unsafe { real::writev(fd, slices, count) }))
}

/// # Safety
/// As `pwrite(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwrite(fd: c_int, buffer: *const c_void, length: usize, at: i64) -> isize {
    room(fd, length).map_or_else(no_space, |room| wrote(fd, Some(at), unsafe { real::pwrite(fd, buffer, room, at) }))
}

/// # Safety
/// As `pwrite(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwrite64(fd: c_int, buffer: *const c_void, length: usize, at: i64) -> isize {
    unsafe { pwrite(fd, buffer, length, at) }
}

/// # Safety
/// As `pwritev(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwritev(fd: c_int, slices: *const Iovec, count: c_int, at: i64) -> isize {
    // Short writes are not simulated here.
    room(fd, 0).map_or_else(no_space, |_| wrote(fd, Some(at), unsafe { real::pwritev(fd, slices, count, at) }))
}

/// # Safety
/// As `pwritev(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwritev64(fd: c_int, slices: *const Iovec, count: c_int, at: i64) -> isize {
    unsafe { pwritev(fd, slices, count, at) }
}

/// # Safety
/// As `ftruncate(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ftruncate(fd: c_int, length: i64) -> c_int {
    let result = unsafe { real::ftruncate(fd, length) };
    untracked(|| disk::changed_from(fd, length));
    result
}

/// # Safety
/// As `ftruncate(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ftruncate64(fd: c_int, length: i64) -> c_int {
    unsafe { ftruncate(fd, length) }
}

/// # Safety
/// As `fallocate(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fallocate(fd: c_int, mode: c_int, at: i64, length: i64) -> c_int {
    const KEEP_SIZE: c_int = 1;
    if room(fd, 0).is_none() {
        return no_space() as c_int;
    }
    let result = unsafe { real::fallocate(fd, mode, at, length) };
    // Plain allocation changes no bytes; the other modes do.
    if mode & !KEEP_SIZE != 0 {
        untracked(|| disk::changed_from(fd, at));
    }
    result
}

/// # Safety
/// As `fallocate(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fallocate64(fd: c_int, mode: c_int, at: i64, length: i64) -> c_int {
    unsafe { fallocate(fd, mode, at, length) }
}

/// # Safety
/// As `fsync(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fsync(fd: c_int) -> c_int {
    flush(fd, real::fsync)
}

/// # Safety
/// As `fdatasync(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fdatasync(fd: c_int) -> c_int {
    flush(fd, real::fdatasync)
}

fn flush(fd: c_int, real: unsafe fn(c_int) -> c_int) -> c_int {
    let mut fails = false;
    untracked(|| {
        if disk::is_watched(fd) {
            control::wait_for_disk();
            std::thread::sleep(control::flush_delay());
            fails = control::flush_fails();
        }
    });
    if fails {
        real::set_errno(real::EIO);
        return -1;
    }
    // SAFETY: the caller's descriptor is passed on unchanged.
    let result = unsafe { real(fd) };
    if result == 0 {
        untracked(|| disk::flushed(fd));
    }
    result
}

/// # Safety
/// As `rename(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    untracked(|| disk::removing(real::path(real::AT_FDCWD, to)));
    unsafe { real::rename(from, to) }
}

/// # Safety
/// As `unlink(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    untracked(|| disk::removing(real::path(real::AT_FDCWD, path)));
    unsafe { real::unlink(path) }
}

/// # Safety
/// As `unlinkat(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn unlinkat(dir: c_int, path: *const c_char, flags: c_int) -> c_int {
    const AT_REMOVEDIR: c_int = 0x200;
    if flags & AT_REMOVEDIR == 0 {
        untracked(|| disk::removing(real::path(dir, path)));
    }
    unsafe { real::unlinkat(dir, path, flags) }
}

/// # Safety
/// As `getaddrinfo(3)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const c_void,
    addresses: *mut *mut c_void,
) -> c_int {
    if let Some(delay) = control::lookup_failure_delay() {
        std::thread::sleep(delay);
        return real::EAI_AGAIN;
    }
    unsafe { real::getaddrinfo(name, service, hints, addresses) }
}

/// # Safety
/// As `clock_gettime(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int {
    let result = unsafe { real::clock_gettime(clock, time) };
    if result == 0 && clock::is_wall(clock) {
        unsafe { clock::shift(&mut *time) };
    }
    result
}

/// # Safety
/// As `gettimeofday(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn gettimeofday(time: *mut Timeval, zone: *mut c_void) -> c_int {
    let result = unsafe { real::gettimeofday(time, zone) };
    if result == 0 && !time.is_null() {
        unsafe { clock::shift_micros(&mut *time) };
    }
    result
}

/// # Safety
/// As `time(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn time(to: *mut c_long) -> c_long {
    let mut now = Timespec::default();
    unsafe { clock_gettime(clock::WALL, &mut now) };
    if !to.is_null() {
        unsafe { *to = now.seconds };
    }
    now.seconds
}

/// # Safety
/// As `pthread_cond_timedwait(3)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pthread_cond_timedwait(
    cond: *mut c_void,
    mutex: *mut c_void,
    until: *const Timespec,
) -> c_int {
    let mut until = unsafe { *until };
    clock::unshift(&mut until);
    unsafe { real::pthread_cond_timedwait(cond, mutex, &until) }
}
