//! The disk space that an outgoing checkpoint costs.
//!
//! A checkpoint consists of hard links, so it is free at first. It *pins* each file that the state deletes later, up to the size of
//! the state. A transfer that pins too much fails, and resumes with a new checkpoint.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use duolog_node::blocking;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// This much may always be pinned, so that a replica can move away from a full disk.
const PINNED_BYTES_MIN: u64 = 256 << 20;

/// Waits until the checkpoint in `dir` has pinned more than the node can still write.
///
/// # Errors
/// Always: that has happened, or the directory is unreadable.
pub(crate) async fn enforce_limit(dir: &Path, writable_bytes: impl Fn() -> u64) -> io::Result<()> {
    // A new checkpoint would copy these files again.
    let copied_bytes = unshared_bytes(dir).await?;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let pinned_bytes = unshared_bytes(dir).await?.saturating_sub(copied_bytes);
        if pinned_bytes > writable_bytes().max(PINNED_BYTES_MIN) {
            let reason = format!("the checkpoint holds {pinned_bytes} bytes that the disk needs; a new one follows");
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
    }
}

async fn unshared_bytes(dir: &Path) -> io::Result<u64> {
    let dir = dir.to_owned();
    blocking(move || {
        let files = std::fs::read_dir(dir)?.filter_map(|entry| entry.ok()?.metadata().ok());
        Ok(files.filter(|file| file.nlink() == 1).map(|file| file.len()).sum::<u64>())
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs::File;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_fails_when_the_disk_needs_its_pinned_files() {
        let state = tempfile::tempdir().unwrap();
        let checkpoint = tempfile::tempdir().unwrap();
        let table = state.path().join("table");
        for path in [&table, &checkpoint.path().join("copied")] {
            File::create(path).unwrap().set_len(2 * PINNED_BYTES_MIN).unwrap();
        }
        std::fs::hard_link(&table, checkpoint.path().join("table")).unwrap();
        let writable_bytes = Cell::new(0);
        let mut limit = Box::pin(enforce_limit(checkpoint.path(), || writable_bytes.get()));
        assert!(timeout(CHECK_INTERVAL * 3, &mut limit).await.is_err(), "nothing is pinned");
        writable_bytes.set(2 * PINNED_BYTES_MIN);
        std::fs::remove_file(&table).unwrap();
        assert!(timeout(CHECK_INTERVAL * 3, &mut limit).await.is_err(), "the disk has room");
        writable_bytes.set(PINNED_BYTES_MIN);
        let error = timeout(CHECK_INTERVAL * 3, &mut limit).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
