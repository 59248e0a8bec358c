//! The file system abstraction of the log, which the simulation replaces.

pub(crate) mod direct;
mod hooked;
mod pinned;
mod real;
mod removal;
#[cfg(feature = "test-util")]
mod sim;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::blocking::may_block;
use parking_lot::{Mutex, MutexGuard};

pub use hooked::{DiskHook, HookedDisk};
pub use pinned::PinnedPages;
pub use real::RealDisk;
#[cfg(feature = "test-util")]
pub use sim::SimDisk;

/// A direct write's position, length and memory address are multiples of this.
pub(crate) const DIRECT_ALIGNMENT_BYTES: usize = 4096;

/// A file system. Only synced data is guaranteed to survive a power loss: a file's bytes and length after
/// [`DiskFile::sync_data`], and its name after [`Disk::sync_dir`] on its directory.
pub trait Disk: Send + Sync {
    /// Durably creates `dir` and its missing parents.
    ///
    /// # Errors
    /// File system errors.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Creates an empty file, or truncates an existing one.
    ///
    /// # Errors
    /// File system errors; [`io::ErrorKind::StorageFull`] when it is full.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] and other file system errors.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Names of the files in `dir`, in no order.
    ///
    /// # Errors
    /// File system errors.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Renames atomically; a file of the new name is replaced.
    ///
    /// # Errors
    /// File system errors.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Gives a file a second name, which must be new. Whether later writes show under both names is unspecified.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] and other file system errors.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Open handles stay readable.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] and other file system errors.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes creations, links, renames and removals in `dir` durable.
    ///
    /// # Errors
    /// File system errors.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// A random number, for the salt of a segment.
    fn random_salt(&self) -> u64;

    /// Space of the file system that holds `dir`.
    ///
    /// # Errors
    /// File system errors.
    fn usage(&self, dir: &Path) -> io::Result<DiskUsage>;
}

/// Space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskUsage {
    /// The total capacity.
    pub total_bytes: u64,
    /// The space available to this process.
    pub free_bytes: u64,
}

/// An open file. Reads and writes are positional and may run concurrently. A read MUST wait only within [`may_block`].
pub trait DiskFile: Send + Sync {
    /// Fills `buffer` from `position_bytes` on.
    ///
    /// # Errors
    /// [`io::ErrorKind::UnexpectedEof`] when the file is shorter, and other file system errors.
    fn read_exact_at(&self, buffer: &mut [u8], position_bytes: u64) -> io::Result<()>;

    /// Reads `length_bytes` from `position_bytes` on into a new buffer. Every returned byte comes from the file.
    ///
    /// # Errors
    /// As [`Self::read_exact_at`].
    fn read_bytes_at(&self, position_bytes: u64, length_bytes: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; length_bytes];
        self.read_exact_at(&mut bytes, position_bytes)?;
        Ok(bytes.into())
    }

    /// Announces reads of these byte ranges, so that the disk can work on all of them at once. Only a hint. Returns
    /// whether they seem to be cached already.
    fn prefetch(&self, _ranges: &[Range<u64>]) -> bool {
        false
    }

    /// Whether the page cache seems to have this byte. Only a hint. It does not wait for the disk.
    fn is_cached(&self, _position_bytes: u64) -> bool {
        false
    }

    /// The descriptor for [`PinnedPages`]. `None` if all reads must go through this trait.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Announces that this flushed byte range will not be read soon, so that the page cache can drop it. Only a hint.
    fn evict(&self, _range: Range<u64>) {}

    /// Writes all slices, one after the other, from `position_bytes` on.
    ///
    /// # Errors
    /// File system errors; the write may be partial.
    fn write_all_at(&self, slices: &[IoSlice<'_>], position_bytes: u64) -> io::Result<()>;

    /// Opens another handle, only for writes that bypass the page cache. Their positions, lengths and memory addresses
    /// must be multiples of 4096. They are readable through this handle, and durable only after its [`Self::sync_data`].
    ///
    /// # Errors
    /// File system errors, also if it does not support direct writes.
    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>>;

    /// fdatasync: makes everything written before the call durable, the length too.
    ///
    /// # Errors
    /// File system errors. After an error the state on disk is unknown, and a successful retry proves nothing.
    fn sync_data(&self) -> io::Result<()>;

    /// Allocates `length_bytes` from `position_bytes` on. The space reads as zeros and counts toward the length. Does
    /// nothing if the file system does not support it.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] and other file system errors.
    fn allocate(&self, position_bytes: u64, length_bytes: u64) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// File system errors.
    fn set_len(&self, length_bytes: u64) -> io::Result<()>;

    /// Length in bytes.
    ///
    /// # Errors
    /// File system errors.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// File system errors.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// Takes a lock whose holder may be waiting for the disk.
pub(crate) fn lock_slow<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock().unwrap_or_else(|| may_block(|| mutex.lock()))
}
