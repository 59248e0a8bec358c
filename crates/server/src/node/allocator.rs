//! The process's allocator: its settings, and the count of its allocations.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// A thread adds to the total in steps of this size, so that counting costs no contention.
const COUNT_STEP: u8 = 128;

#[global_allocator]
static ALLOCATOR: Counting<std::alloc::System> = Counting(std::alloc::System);
static TOTAL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static UNCOUNTED: Cell<u8> = const { Cell::new(0) };
}

struct Counting<A>(A);

fn count() {
    let uncounted = (UNCOUNTED.get() + 1) % COUNT_STEP;
    UNCOUNTED.set(uncounted);
    if uncounted == 0 {
        TOTAL.fetch_add(u64::from(COUNT_STEP), Ordering::Relaxed);
    }
}

// SAFETY: every method passes its arguments to the inner allocator, and counting does not allocate.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: the caller's guarantees are those that the inner allocator needs.
        unsafe { self.0.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: as in `alloc`.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count();
        // SAFETY: as in `alloc`.
        unsafe { self.0.realloc(pointer, layout, new_size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as in `alloc`.
        unsafe { self.0.dealloc(pointer, layout) }
    }
}

/// Makes glibc reuse the buffers of requests, entries and reads (ADR 0056). Call it before the node starts its threads.
#[cfg(target_env = "gnu")]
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

#[derive(Debug)]
struct Allocations;

impl EncodeMetric for Allocations {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encoder.encode_counter::<NoLabelSet, _, u64>(&TOTAL.load(Ordering::Relaxed), None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

/// Registers `duolog_allocations_total`.
pub(super) fn register_metric(registry: &mut Registry) {
    registry.register("duolog_allocations", "Heap allocations of the process, without those of RocksDB", Allocations);
}
