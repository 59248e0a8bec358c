//! A disk wrapper with hooks, to test what waits for a write or a flush, and to simulate a full disk.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use duolog_types::blocking::may_block;

use super::{Disk, DiskFile, DiskUsage};

/// Test hooks for a disk. The default methods keep the disk's behaviour.
pub trait DiskHook: Send + Sync {
    /// Called after each read, with what was read.
    ///
    /// # Errors
    /// File system errors.
    fn after_read(&self, _: &mut [u8]) -> io::Result<()> {
        Ok(())
    }

    /// Called before [`DiskFile::evict`], with its range.
    fn before_evict(&self, _: &Range<u64>) {}

    /// Called before each write.
    fn before_write(&self) {}

    /// Called before each write that bypasses the page cache, after [`Self::before_write`].
    ///
    /// # Errors
    /// The write fails with this error.
    fn before_direct_write(&self) -> io::Result<()> {
        Ok(())
    }

    /// Replaces [`DiskFile::sync_data`]. The path is the one by which the file was opened or created.
    ///
    /// # Errors
    /// File system errors.
    fn flush(&self, file: &dyn DiskFile, _: &Path) -> io::Result<()> {
        file.sync_data()
    }

    /// Called before a file is removed.
    ///
    /// # Errors
    /// An error prevents the removal.
    fn before_remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    /// Before a file is renamed.
    ///
    /// # Errors
    /// The rename fails with this error.
    fn before_rename(&self, _from: &Path) -> io::Result<()> {
        Ok(())
    }

    /// Overrides the reported disk usage.
    fn usage(&self, real: DiskUsage) -> DiskUsage {
        real
    }

    /// The result of every [`DiskFile::is_cached`].
    fn is_cached(&self) -> bool {
        false
    }
}

/// A disk with a hook. A wrapper, so that the real disk has no branch for it.
pub struct HookedDisk {
    inner: Arc<dyn Disk>,
    hook: Arc<dyn DiskHook>,
}

impl HookedDisk {
    /// Wraps `inner`.
    #[must_use]
    pub fn new(inner: Arc<dyn Disk>, hook: Arc<dyn DiskHook>) -> Self {
        Self { inner, hook }
    }

    fn wrap(&self, inner: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(HookedFile { inner, path: path.to_owned(), hook: self.hook.clone(), is_direct: false })
    }
}

impl Disk for HookedDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir_all(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.inner.create(path)?, path))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.inner.open(path)?, path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.hook.before_rename(from)?;
        self.inner.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.hook.before_remove(path)?;
        self.inner.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn random_salt(&self) -> u64 {
        self.inner.random_salt()
    }

    fn usage(&self, dir: &Path) -> io::Result<DiskUsage> {
        Ok(self.hook.usage(self.inner.usage(dir)?))
    }
}

struct HookedFile {
    inner: Arc<dyn DiskFile>,
    path: PathBuf,
    hook: Arc<dyn DiskHook>,
    is_direct: bool,
}

impl DiskFile for HookedFile {
    fn read_exact_at(&self, buffer: &mut [u8], position_bytes: u64) -> io::Result<()> {
        self.inner.read_exact_at(buffer, position_bytes)?;
        may_block(|| self.hook.after_read(buffer))
    }

    /// The hook may delay any read.
    fn prefetch(&self, ranges: &[Range<u64>]) -> bool {
        self.inner.prefetch(ranges);
        false
    }

    fn is_cached(&self, _position_bytes: u64) -> bool {
        self.hook.is_cached()
    }

    fn evict(&self, range: Range<u64>) {
        self.hook.before_evict(&range);
        self.inner.evict(range);
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], position_bytes: u64) -> io::Result<()> {
        self.hook.before_write();
        if self.is_direct {
            self.hook.before_direct_write()?;
        }
        self.inner.write_all_at(slices, position_bytes)
    }

    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.inner.open_direct()?;
        Ok(Arc::new(Self { inner, path: self.path.clone(), hook: self.hook.clone(), is_direct: true }))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.hook.flush(&*self.inner, &self.path)
    }

    fn allocate(&self, position_bytes: u64, length_bytes: u64) -> io::Result<()> {
        self.inner.allocate(position_bytes, length_bytes)
    }

    fn set_len(&self, length_bytes: u64) -> io::Result<()> {
        self.inner.set_len(length_bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}
