//! The page cache: eviction of a broker's files, and a filler that keeps first-touch page faults out of the measurement.
//!
//! On a virtual machine, the first use of a page causes a page fault on the host. It costs 2 to 4 µs per KiB written,
//! more than the broker's own work, and is charged to the writing process. A long-running machine has no untouched
//! pages, because it reuses old file pages. Before each case, free memory is therefore filled with pages of a scratch
//! file, which the kernel reclaims first.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};

/// Memory left free. Exceeds the kernel's own reserve.
const LEFT_FREE_BYTES: u64 = 384 << 20;

/// A sparse file whose pages fill the memory. Deleted on drop.
pub struct PageCache {
    path: PathBuf,
    file: File,
}

impl PageCache {
    pub fn new(dir: &Path) -> Result<PageCache> {
        fs::create_dir_all(dir)?;
        let path = dir.join("page-cache-filler");
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok(PageCache { path, file })
    }

    /// Fills the free memory, if there is any.
    pub fn fill(&mut self) -> Result<()> {
        let bytes = free_bytes()?.saturating_sub(LEFT_FREE_BYTES);
        let end = self.file.metadata()?.len();
        self.file.set_len(end + bytes).with_context(|| format!("cannot extend {}", self.path.display()))?;
        self.file.seek(SeekFrom::Start(end))?;
        let mut buffer = vec![0; 1 << 20];
        while self.file.read(&mut buffer)? > 0 {}
        Ok(())
    }
}

impl Drop for PageCache {
    fn drop(&mut self) {
        // A leftover file uses no blocks.
        let _ = fs::remove_file(&self.path);
    }
}

/// Flushes the files below `path` and drops them from the page cache. Mapped pages stay.
pub fn evict(path: &Path) -> Result<()> {
    let file = match File::open(path) {
        // A running broker deletes files.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened.with_context(|| format!("cannot open {}", path.display()))?,
    };
    if file.metadata()?.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| evict(&entry?.path()));
    }
    file.sync_data()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

fn free_bytes() -> Result<u64> {
    let info = fs::read_to_string("/proc/meminfo")?;
    let line = info.lines().find_map(|line| line.strip_prefix("MemFree:")).context("/proc/meminfo has no MemFree")?;
    let kib: u64 = line.split_whitespace().next().context("MemFree has no value")?.parse()?;
    Ok(kib << 10)
}
