//! The settings of glibc's allocator.

/// Makes glibc reuse the buffers of requests, entries and reads. Call it before the node starts its threads.
///
/// New pages would take up to a third of the CPU of large reads and writes. A pool of buffers would repeat the
/// allocator's work, and need size classes and a limit of its own.
pub(super) fn configure(limit_bytes: usize) {
    /// A smaller block comes from an arena. By itself, glibc gets to this threshold only after it has freed such a block.
    const MAPPED_BYTES_MIN: libc::c_int = 32 << 20;
    /// The free space that an arena keeps at its end. It holds a fetch response of Kafka's default limit, 50 MiB.
    const KEPT_BYTES_MAX: libc::c_int = 64 << 20;
    const LIMIT_BYTES_PER_ARENA: usize = 256 << 20;

    // The operator's settings take precedence.
    if std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("glibc.malloc.")) {
        return;
    }
    // A free block serves only the threads of its arena, and cold reads move from thread to thread.
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    // Each arena keeps free blocks, so a small node has few.
    let arenas =
        libc::c_int::try_from(cores.min(limit_bytes / LIMIT_BYTES_PER_ARENA).max(1)).unwrap_or(libc::c_int::MAX);
    for (variable, parameter, value) in [
        ("MALLOC_MMAP_THRESHOLD_", libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN),
        ("MALLOC_TRIM_THRESHOLD_", libc::M_TRIM_THRESHOLD, KEPT_BYTES_MAX),
        ("MALLOC_ARENA_MAX", libc::M_ARENA_MAX, arenas),
    ] {
        if std::env::var_os(variable).is_none() {
            // SAFETY: only numbers are passed. A rejected value changes nothing.
            unsafe { libc::mallopt(parameter, value) };
        }
    }
}
