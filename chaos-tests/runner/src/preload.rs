//! The library that is preloaded into nodes (`chaos-tests/preload`), and its control file.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/libduolog_chaos_preload.so"));

// The layout of the control file; see `chaos-tests/preload/src/control.rs`.
const ALIVE: u64 = 0x6475_6f6c_6f67;
const ALIVE_AT: u64 = 0;
const FLUSH_DELAY_AT: u64 = 8;
const FLUSH_FAILS_AT: u64 = 16;
const CLOCK_AT: u64 = 24;
const NO_SPACE_AT: u64 = 32;
const FLUSH_HANGS_AT: u64 = 40;
const OUTPUT_STALLS_AT: u64 = 48;
const DNS_AT: u64 = 56;
const LENGTH_BYTES: u64 = 64;

/// What happens to a name lookup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dns {
    Works = 0,
    Fails = 1,
    /// It fails after five seconds.
    TimesOut = 2,
}

/// Writes the library into `dir` and returns its path.
pub fn write_library(dir: &Path) -> Result<PathBuf> {
    let path = dir.join("libduolog_chaos_preload.so");
    fs::write(&path, LIBRARY).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// The control file of one node. It persists across restarts.
pub struct Control {
    file: File,
}

impl Control {
    pub fn create(path: &Path) -> Result<Control> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path);
        let file = file.with_context(|| format!("cannot write {}", path.display()))?;
        file.set_len(LENGTH_BYTES)?;
        Ok(Control { file })
    }

    /// Every fsync and fdatasync takes this much longer.
    pub fn set_flush_delay(&self, delay: Duration) -> Result<()> {
        self.put(FLUSH_DELAY_AT, delay.as_millis() as u64)
    }

    pub fn set_flush_fails(&self, fails: bool) -> Result<()> {
        self.put(FLUSH_FAILS_AT, u64::from(fails))
    }

    pub fn set_flush_hangs(&self, hangs: bool) -> Result<()> {
        self.put(FLUSH_HANGS_AT, u64::from(hangs))
    }

    /// Blocks all writes to the standard output and the standard error.
    pub fn set_output_stalls(&self, stalls: bool) -> Result<()> {
        self.put(OUTPUT_STALLS_AT, u64::from(stalls))
    }

    pub fn set_dns(&self, state: Dns) -> Result<()> {
        self.put(DNS_AT, state as u64)
    }

    /// Makes all writes fail, as on a full disk.
    pub fn set_no_space(&self, no_space: bool) -> Result<()> {
        self.put(NO_SPACE_AT, u64::from(no_space))
    }

    /// The wall clock is this much ahead, or behind where negative.
    pub fn set_clock_offset_ms(&self, offset_ms: i64) -> Result<()> {
        self.put(CLOCK_AT, offset_ms as u64)
    }

    /// Whether a process has mapped the file.
    pub fn is_alive(&self) -> bool {
        let mut found = [0; 8];
        self.file.read_exact_at(&mut found, ALIVE_AT).is_ok() && u64::from_ne_bytes(found) == ALIVE
    }

    fn put(&self, at: u64, value: u64) -> Result<()> {
        Ok(self.file.write_all_at(&value.to_ne_bytes(), at)?)
    }
}
