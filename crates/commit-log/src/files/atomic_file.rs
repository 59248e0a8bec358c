//! Atomic file creation: a file is renamed into place after its contents are on disk.

use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, DiskFile};
use crate::error::LogError;

/// Suffix of temporary files. Opening a log removes them.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// Writes and flushes a temporary file, then renames it to `path`. The rename is not durable yet.
pub(crate) fn write_atomically(
    disk: &dyn Disk,
    path: &Path,
    slices: &[IoSlice<'_>],
) -> Result<Arc<dyn DiskFile>, LogError> {
    let temporary = PathBuf::from(format!("{}{TEMPORARY_SUFFIX}", path.display()));
    let io = |action| move |error| LogError::io(action, path, error);
    let file = disk.create(&temporary).map_err(io("create"))?;
    let written = file.write_all_at(slices, 0).map_err(io("write"));
    if let Err(error) = written.and_then(|()| file.sync_data().map_err(io("flush"))) {
        // If this fails too, the next start removes the file.
        let _ = disk.remove(&temporary);
        return Err(error);
    }
    disk.rename(&temporary, path).map_err(io("rename"))?;
    Ok(file)
}

pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
    match disk.remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(LogError::io("remove", path, error)),
        _ => Ok(()),
    }
}
