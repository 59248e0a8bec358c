//! What a `file://` bucket needs beyond `object_store`. All functions block.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use duolog_checksum::crc32c_append;
use duolog_types::bucket::ObjectId;

/// No put takes this long, even by the clock of another machine.
const ABANDONED_AFTER: Duration = Duration::from_secs(86_400);

/// Fails unless the directory exists. A put would create it, perhaps on the disk below a missing mount.
pub(crate) fn check_root(root: &Path) -> io::Result<()> {
    if root.is_dir() { Ok(()) } else { Err(io::Error::other("the bucket's directory is missing or not accessible")) }
}

/// The size and CRC-32C of a file. The stream of `object_store` would switch threads for every 8 KiB.
pub(crate) fn checksum(mut file: File) -> io::Result<(u64, u32)> {
    let mut buffer = vec![0; 256 << 10];
    let mut size_bytes = 0;
    let mut checksum = 0;
    while let length @ 1.. = file.read(&mut buffer)? {
        size_bytes += length as u64;
        checksum = crc32c_append(checksum, &buffer[..length]);
    }
    Ok((size_bytes, checksum))
}

/// Deletes the temporary files, `<object id>#<number>`, of processes that died in a put. No listing shows them.
pub(crate) fn delete_abandoned(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let id = entry.file_name().to_str().and_then(|name| ObjectId::parse(name.split_once('#')?.0));
        let age = id.and_then(|_| entry.metadata().ok()?.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age > ABANDONED_AFTER) {
            // The next listing tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}
