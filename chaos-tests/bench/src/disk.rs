//! The disk: the highest rate of flushed writes, and the latency of a bare fdatasync.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};

use crate::figures::Figures;
use crate::page_cache;

/// One per replica.
const WRITERS: usize = 3;
const FILE_BYTES: usize = 256 << 20;
const WRITE_BYTES: usize = 512 << 10;
const BLOCK_BYTES: usize = 4 << 10;

/// The pause between two flushes of the control loop.
const CONTROL_PAUSE: Duration = Duration::from_millis(20);
/// A longer flush is a stall.
const STALL_MS: f64 = 60.0;
/// After gigabytes of memory are freed, the disk of a virtual machine may stall every two seconds. A window is longer than that.
const STEADY_WINDOW: Duration = Duration::from_millis(2_500);
const STEADY_WINDOWS_MAX: u32 = 12;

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

/// The median time to append 4 KiB and fdatasync it in `dir`, which should be on the brokers' disk.
pub fn fdatasync_ms(dir: &Path) -> Result<f64> {
    const COUNT: usize = 51;
    Ok(flush_times_ms(dir, |count| count < COUNT)?[COUNT / 2])
}

/// Runs a loop of bare flushes beside `work`, and adds its latencies. A stall that the loop also has is the disk's.
pub fn with_control(dir: &Path, work: impl FnOnce() -> Result<Figures>) -> Result<Figures> {
    thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel::<()>();
        let pause = move |_: usize| stopped.recv_timeout(CONTROL_PAUSE) == Err(RecvTimeoutError::Timeout);
        let control = scope.spawn(move || flush_times_ms(dir, pause));
        let mut figures = work()?;
        drop(stop);
        let times_ms = control.join().expect("the control loop does not panic")?;
        figures.insert("control_p50_ms", times_ms[times_ms.len() / 2]);
        figures.insert("control_max_ms", times_ms[times_ms.len() - 1]);
        Ok(figures)
    })
}

/// Waits for a window in which the control loop has no stall. If there is none, it prints a warning.
pub fn wait_until_steady(dir: &Path) -> Result<()> {
    rustix::fs::sync();
    for _ in 0..STEADY_WINDOWS_MAX {
        let window = with_control(dir, || {
            thread::sleep(STEADY_WINDOW);
            Ok(Figures::default())
        })?;
        if window.require("control_max_ms")? < STALL_MS {
            return Ok(());
        }
    }
    eprintln!("the disk still stalls after {} s", (STEADY_WINDOW * STEADY_WINDOWS_MAX).as_secs());
    Ok(())
}

/// Appends and flushes a block once, and again while `continues` accepts the count. Returns the sorted times.
fn flush_times_ms(dir: &Path, continues: impl Fn(usize) -> bool) -> Result<Vec<f64>> {
    let path = dir.join("fdatasync-probe");
    let mut file = File::create(&path)?;
    let mut times_ms = Vec::new();
    while times_ms.is_empty() || continues(times_ms.len()) {
        let begin = Instant::now();
        file.write_all(&[0x5a; BLOCK_BYTES])?;
        file.sync_data()?;
        times_ms.push(begin.elapsed().as_secs_f64() * 1e3);
    }
    fs::remove_file(&path)?;
    times_ms.sort_by(f64::total_cmp);
    Ok(times_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_loop_ends_with_its_work_even_after_a_failure() -> Result<()> {
        let dir = std::env::temp_dir().join(format!("duolog-bench-control-{}", std::process::id()));
        fs::create_dir_all(&dir)?;
        let figures = with_control(&dir, || Ok(Figures::from([("records", 1.0)])))?;
        assert_eq!(Vec::from_iter(figures.names()), ["control_max_ms", "control_p50_ms", "records"]);
        assert!(with_control(&dir, || Err(anyhow::anyhow!("the load has failed"))).is_err());
        // This fails if the probe's file is left.
        Ok(fs::remove_dir(dir)?)
    }
}
