//! File helpers. Small files are replaced atomically: write a temporary file, fsync, rename, fsync the directory.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use duolog_commit_log::{Disk, RealDisk};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Reads a JSON file; `None` when there is none.
///
/// # Errors
/// The file cannot be read or parsed. The error names the file.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, parse_error(path, &error))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

fn parse_error(path: &Path, error: &serde_json::Error) -> String {
    format!(
        "{} cannot be parsed: {error}; restore the original file. Otherwise move the data directory away: other nodes then \
         refill it, and without them only a backup does (duolog backup restore)",
        path.display()
    )
}

/// Replaces a JSON file; it is on disk when this returns.
///
/// # Errors
/// It cannot be written.
pub fn write_json<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let bytes = serde_json::to_vec_pretty(value)?;
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    if let Err(error) = file.write_all(&bytes).and_then(|()| file.sync_all()) {
        // If this fails too, the next write replaces the file.
        let _ = std::fs::remove_file(&temporary);
        return Err(error);
    }
    std::fs::rename(&temporary, path)?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Creates a directory and its missing parents, durably. Otherwise a power loss could lose the directory even though
/// its files were flushed.
///
/// # Errors
/// A directory cannot be created or flushed.
pub fn create_dir_all(dir: &Path) -> io::Result<()> {
    RealDisk.create_dir_all(dir)
}

/// The size of the files below a directory. Files that are deleted meanwhile do not count.
pub fn dir_bytes(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        bytes += match entry
            .metadata()
            .and_then(|found| if found.is_dir() { dir_bytes(&entry.path()) } else { Ok(found.len()) })
        {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            size => size?,
        };
    }
    Ok(bytes)
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// The directory cannot be opened or flushed.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
