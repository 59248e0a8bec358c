//! The removal of a large file in small steps.
//!
//! A file system frees all blocks of a file at once. On ext4 with `discard`, 256 MiB held up the flushes of the log for 160 ms.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

/// A multiple of the largest folio. A cut within a folio would zero bytes that a socket may still refer to.
const STEP_BYTES: u64 = 4 << 20;

/// Has the effect of [`fs::remove_file`].
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let is_large = fs::metadata(path).is_ok_and(|metadata| metadata.len() > 2 * STEP_BYTES);
    let file = is_large.then(|| File::options().write(true).open(path));
    fs::remove_file(path)?;
    if let (Some(Ok(file)), Some(dir)) = (file, path.parent()) {
        // Closing the file frees what is left.
        let _ = shrink(&file, dir);
    }
    Ok(())
}

/// Empties a file that was removed from `dir`, unless it has another name or handle.
fn shrink(file: &File, dir: &Path) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || !is_only_handle(file) {
        return Ok(());
    }
    // A power loss must not bring back the name of a shortened file.
    File::open(dir)?.sync_all()?;
    for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
        let started_at = Instant::now();
        file.set_len(step * STEP_BYTES)?;
        std::thread::sleep(started_at.elapsed());
    }
    Ok(())
}

/// Linux grants a write lease only if no process has another handle.
fn is_only_handle(file: &File) -> bool {
    /// Chooses the signal that reports another `open` during the lease. The default one would end the process.
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: only numbers are passed, and the descriptor is open.
    let control = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
    control(F_SETSIG, libc::SIGURG)
        && control(libc::F_SETLEASE, libc::F_WRLCK)
        && control(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_without_another_name_or_handle_is_emptied() {
        const BYTES: u64 = 3 * STEP_BYTES + 1;
        for (has_link, has_reader, left_bytes) in [(false, false, 0), (true, false, BYTES), (false, true, BYTES)] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("file");
            let file = File::create(&path).unwrap();
            file.set_len(BYTES).unwrap();
            if has_link {
                fs::hard_link(&path, dir.path().join("link")).unwrap();
            }
            let _reader = has_reader.then(|| File::open(&path).unwrap());
            remove(&path).unwrap();
            assert_eq!((path.exists(), file.metadata().unwrap().len()), (false, BYTES));
            shrink(&file, dir.path()).unwrap();
            assert_eq!(file.metadata().unwrap().len(), left_bytes);
        }
    }
}
