//! The disk: the highest rate of flushed writes.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result};
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};

use crate::page_cache;

/// One per replica.
const WRITERS: usize = 3;
const FILE_BYTES: usize = 256 << 20;
const WRITE_BYTES: usize = 512 << 10;
const BLOCK_BYTES: usize = 4 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Buffered,
    /// Buffered, and the flushed pages leave the page cache.
    Dropping,
    Direct,
}

/// The bytes per second that three writers append and flush in all, in the best of five ways.
pub fn best_bytes_per_s(dir: &Path) -> Result<f64> {
    let paths: [PathBuf; WRITERS] = std::array::from_fn(|writer| dir.join(format!("disk-probe-{writer}")));
    page_cache::touch_free_memory(dir, (WRITERS * FILE_BYTES) as u64)?;
    let mut best = 0.0_f64;
    // The first pass writes new files, and the second overwrites them.
    for (way, passes) in [(Way::Buffered, 2), (Way::Dropping, 1), (Way::Direct, 2)] {
        for _ in 0..passes {
            paths.iter().try_for_each(|path| page_cache::evict(path))?;
            let begin = Instant::now();
            thread::scope(|scope| {
                let writers = paths.each_ref().map(|path| scope.spawn(move || write_file(path, way)));
                writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic"))
            })?;
            best = best.max((WRITERS * FILE_BYTES) as f64 / begin.elapsed().as_secs_f64());
        }
        paths.iter().try_for_each(fs::remove_file)?;
    }
    rustix::fs::sync();
    Ok(best)
}

fn write_file(path: &Path, way: Way) -> Result<()> {
    let flags = if way == Way::Direct { libc::O_DIRECT | libc::O_DSYNC } else { 0 };
    let file = File::options().write(true).create(true).truncate(false).custom_flags(flags).open(path);
    let mut file = file.with_context(|| format!("cannot write {}", path.display()))?;
    fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES as u64)?;
    let buffer = vec![0x5a_u8; WRITE_BYTES + BLOCK_BYTES];
    let aligned = &buffer[buffer.as_ptr().align_offset(BLOCK_BYTES)..][..WRITE_BYTES];
    for _ in 0..FILE_BYTES / WRITE_BYTES {
        file.write_all(aligned)?;
        if way != Way::Direct {
            file.sync_data()?;
        }
        if way == Way::Dropping {
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}
