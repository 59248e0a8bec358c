#!/usr/bin/env bash
# base2histogram 0.2.4, which openraft 0.10.0-alpha.37 uses for its run-time statistics: the first histogram of a process builds the
# bucket tables of all 16 widths, although it uses one. They are never freed. So every process with a Raft core holds over 20 MiB
# for a histogram that needs a few KiB. Output seen:
#   the first histogram holds more than 20 MiB: true
#   the second histogram holds less than 16 KiB: true
# Needs Rust.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
unset CARGO_TARGET_DIR
cargo init --quiet --name probe --vcs none
echo 'base2histogram = "=0.2.4"' >> Cargo.toml
cat > src/main.rs << 'RUST'
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static HELD: AtomicUsize = AtomicUsize::new(0);

struct Counting;

unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HELD.fetch_add(layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn bytes_of_a_histogram() -> usize {
    let before = HELD.load(Relaxed);
    std::mem::forget(base2histogram::Histogram::<()>::new());
    HELD.load(Relaxed) - before
}

fn main() {
    let (first, second) = (bytes_of_a_histogram(), bytes_of_a_histogram());
    eprintln!("{first} and {second} bytes");
    println!("the first histogram holds more than 20 MiB: {}", first > 20 << 20);
    println!("the second histogram holds less than 16 KiB: {}", second < 16 << 10);
}
RUST
cargo run --quiet --release | tee seen
[ "$(grep -c ': true$' seen)" = 2 ]
