//! The page cache: eviction of a broker's files, and free pages without a first-touch fault.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};

/// Touches `bytes` of the free memory, at most half of it, and frees them again. The kernel hands these pages out first.
///
/// The host of a virtual machine may take free pages back. Their next use then causes a page fault on the host, which is
/// charged to the writing process and can exceed a broker's own work on large batches.
pub fn touch_free_memory(dir: &Path, bytes: u64) -> Result<()> {
    let path = dir.join("sparse-file");
    let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    fs::remove_file(&path)?;
    file.set_len(bytes.min(free_bytes()? / 2))?;
    let mut buffer = vec![0; 1 << 20];
    while file.read(&mut buffer)? > 0 {}
    Ok(())
}

/// Flushes the files below `path` and drops them from the page cache. Mapped pages stay.
pub fn evict(path: &Path) -> Result<()> {
    // Kafka has thousands of files, and a flush of each would take seconds.
    rustix::fs::sync();
    drop_pages(path)
}

fn drop_pages(path: &Path) -> Result<()> {
    let file = match File::open(path) {
        // A running broker deletes files.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened.with_context(|| format!("cannot open {}", path.display()))?,
    };
    if file.metadata()?.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| drop_pages(&entry?.path()));
    }
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

fn free_bytes() -> Result<u64> {
    let info = fs::read_to_string("/proc/meminfo")?;
    let line = info.lines().find_map(|line| line.strip_prefix("MemFree:")).context("/proc/meminfo has no MemFree")?;
    let kib: u64 = line.split_whitespace().next().context("MemFree has no value")?.parse()?;
    Ok(kib << 10)
}
