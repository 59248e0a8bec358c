//! The disk implementation on the operating system's files.
//!
//! `pwritev`, `fallocate` and `getrandom` go through libc, where the chaos shim and the simulation intercept them.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::blocking::{is_on_worker, may_block};
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2, retry_on_intr};

use super::{Disk, DiskFile, DiskUsage, removal};

/// Linux's limit on slices per call.
const IOV_MAX: usize = 1024;
/// The largest unit of the page cache, with pages of 4 KiB.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Files of the operating system.
#[derive(Debug, Default, Clone, Copy)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        if dir.is_dir() {
            return Ok(());
        }
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        if let Some(parent) = parent {
            self.create_dir_all(parent)?;
        }
        fs::create_dir(dir).or_else(|error| if dir.is_dir() { Ok(()) } else { Err(error) })?;
        self.sync_dir(parent.unwrap_or(Path::new(".")))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile(OpenOptions::new().read(true).write(true).open(path)?)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for item in fs::read_dir(dir)? {
            // The log's file names are ASCII; other names can be ignored.
            names.extend(item?.file_name().into_string().ok());
        }
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    /// Copies the file where the file system has no hard links.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        match fs::hard_link(from, to) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EXDEV | libc::EPERM | libc::EOPNOTSUPP)) => {
                let temporary = to.with_extension("tmp");
                fs::copy(from, &temporary)?;
                File::open(&temporary)?.sync_all()?;
                fs::rename(&temporary, to)
            }
            linked => linked,
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        removal::remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn random_salt(&self) -> u64 {
        let mut salt = [0u8; 8];
        // SAFETY: the buffer is valid for its 8 bytes.
        let read = unsafe { libc::getrandom(salt.as_mut_ptr().cast(), salt.len(), 0) };
        assert_eq!(read, 8, "the kernel gives up to 256 random bytes without fail");
        u64::from_le_bytes(salt)
    }

    fn usage(&self, dir: &Path) -> io::Result<DiskUsage> {
        let stat = rustix::fs::statvfs(dir)?;
        Ok(DiskUsage { total_bytes: stat.f_blocks * stat.f_frsize, free_bytes: stat.f_bavail * stat.f_frsize })
    }
}

struct RealFile(File);

impl RealFile {
    /// Reads the leading bytes that the page cache has, and returns their number.
    fn read_cached(&self, buffer: &mut [u8], position_bytes: u64) -> Result<usize, Errno> {
        preadv2(&self.0, &mut [IoSliceMut::new(buffer)], position_bytes, ReadWriteFlags::NOWAIT)
    }

    /// As [`Self::read_cached`], into spare capacity. It appends nothing after a failure.
    fn append_cached(&self, bytes: &mut Vec<u8>, position_bytes: u64) {
        let Ok(position) = libc::off_t::try_from(position_bytes) else { return };
        let spare = bytes.spare_capacity_mut();
        let slice = libc::iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: spare.len() };
        // SAFETY: the slice is valid for writes of its length, and the descriptor is open.
        let read = unsafe { libc::preadv2(self.0.as_raw_fd(), &raw const slice, 1, position, libc::RWF_NOWAIT) };
        let length_bytes = bytes.len() + usize::try_from(read).unwrap_or(0);
        // SAFETY: the kernel has written that many bytes of the spare capacity.
        unsafe { bytes.set_len(length_bytes) };
    }
}

impl DiskFile for RealFile {
    fn read_exact_at(&self, buffer: &mut [u8], position_bytes: u64) -> io::Result<()> {
        let cached_bytes = if is_on_worker() { self.read_cached(buffer, position_bytes).unwrap_or(0) } else { 0 };
        if cached_bytes == buffer.len() {
            return Ok(());
        }
        may_block(|| self.0.read_exact_at(&mut buffer[cached_bytes..], position_bytes + cached_bytes as u64))
    }

    /// The buffer is not zeroed. Its length grows only by the bytes that the kernel has written.
    fn read_bytes_at(&self, position_bytes: u64, length_bytes: usize) -> io::Result<Bytes> {
        let mut bytes = Vec::<u8>::with_capacity(length_bytes);
        if is_on_worker() {
            self.append_cached(&mut bytes, position_bytes);
        }
        while bytes.len() < length_bytes {
            let next_bytes = position_bytes + bytes.len() as u64;
            if may_block(|| retry_on_intr(|| pread(&self.0, spare_capacity(&mut bytes), next_bytes)))? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        bytes.truncate(length_bytes);
        Ok(bytes.into())
    }

    /// The advice costs a system call per range. It is skipped if the page cache has the first and the last range.
    fn prefetch(&self, ranges: &[Range<u64>]) -> bool {
        let mut ends = [ranges.last(), ranges.first()].into_iter().flatten();
        let failure = ends.find_map(|range| self.read_cached(&mut [0], range.start).err());
        if failure == Some(Errno::AGAIN) {
            may_block(|| {
                for range in ranges {
                    // The read that follows reports a failure.
                    let _ = fadvise(&self.0, range.start, NonZeroU64::new(range.end - range.start), Advice::WillNeed);
                }
            });
        }
        failure.is_none()
    }

    fn is_cached(&self, position_bytes: u64) -> bool {
        self.read_cached(&mut [0], position_bytes) == Ok(1)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }

    /// Linux keeps a folio that is partly outside the range. Both ends are rounded down, so that adjacent ranges leave none
    /// between them, and the folio that the writer is filling stays.
    fn evict(&self, range: Range<u64>) {
        let [start, end] = [range.start, range.end].map(|bytes| bytes - bytes % FOLIO_BYTES_MAX);
        if start < end {
            // After a failure the pages stay cached.
            let _ = fadvise(&self.0, start, NonZeroU64::new(end - start), Advice::DontNeed);
        }
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], mut position_bytes: u64) -> io::Result<()> {
        let mut rest: Vec<IoSlice<'_>> = slices.iter().filter(|slice| !slice.is_empty()).copied().collect();
        let mut rest = &mut rest[..];
        while !rest.is_empty() {
            let written = pwritev(&self.0, &rest[..rest.len().min(IOV_MAX)], position_bytes)?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            position_bytes += written as u64;
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    /// Unlike the name of the file, its descriptor cannot lead to another inode.
    fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        let path = format!("/proc/self/fd/{}", self.0.as_raw_fd());
        Ok(Arc::new(Self(OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(path)?)))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    /// Extends the length too (no `FALLOC_FL_KEEP_SIZE`). A write over zeros then changes no metadata: see
    /// [`crate::write::zeros`]. As a result, a file ends in zeros after a crash.
    fn allocate(&self, position_bytes: u64, length_bytes: u64) -> io::Result<()> {
        let off = |bytes: u64| libc::off_t::try_from(bytes).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge));
        // SAFETY: only numbers are passed, and the descriptor is open.
        let result = unsafe { libc::fallocate(self.0.as_raw_fd(), 0, off(position_bytes)?, off(length_bytes)?) };
        if result == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        if error.raw_os_error() == Some(libc::EOPNOTSUPP) { Ok(()) } else { Err(error) }
    }

    fn set_len(&self, length_bytes: u64) -> io::Result<()> {
        self.0.set_len(length_bytes)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
}

/// One pwritev call, retried if interrupted.
fn pwritev(file: &File, slices: &[IoSlice<'_>], position_bytes: u64) -> io::Result<usize> {
    let position = libc::off_t::try_from(position_bytes).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))?;
    let count = libc::c_int::try_from(slices.len()).expect("at most IOV_MAX slices");
    loop {
        // SAFETY: IoSlice has the layout of iovec by its documentation, and the slices outlive the call.
        let written = unsafe { libc::pwritev(file.as_raw_fd(), slices.as_ptr().cast(), count, position) };
        match usize::try_from(written) {
            Ok(written) => return Ok(written),
            Err(_) => {
                let error = io::Error::last_os_error();
                if error.kind() != io::ErrorKind::Interrupted {
                    return Err(error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use duolog_types::blocking::on_worker;

    use super::*;

    #[test]
    fn read_leaves_its_worker_only_for_bytes_that_are_not_cached() {
        static LEFT: AtomicUsize = AtomicUsize::new(0);
        fn leave(step: &mut dyn FnMut()) {
            LEFT.fetch_add(1, Ordering::Relaxed);
            step();
        }
        let file = RealFile(tempfile::tempfile().unwrap());
        file.write_all_at(&[IoSlice::new(b"abcdef")], 0).unwrap();
        // Some file systems cannot read without waiting.
        let unsupported = usize::from(file.read_cached(&mut [0], 0).is_err());
        on_worker(leave, || {
            let mut buffer = [0; 3];
            file.read_exact_at(&mut buffer, 2).unwrap();
            assert_eq!(&buffer, b"cde");
            assert_eq!(file.read_bytes_at(1, 3).unwrap(), "bcd");
            assert_eq!(LEFT.swap(0, Ordering::Relaxed), 2 * unsupported);
            // No cache has the byte after the end.
            assert_eq!(file.read_exact_at(&mut buffer, 4).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(file.read_bytes_at(4, 3).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(LEFT.load(Ordering::Relaxed), 2 + unsupported);
        });
        assert!(!is_on_worker());
    }

    #[test]
    fn read_returns_all_requested_bytes_or_fails() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.create(&dir.path().join("f")).unwrap();
        file.write_all_at(&[IoSlice::new(b"abcdef")], 0).unwrap();
        assert_eq!(file.read_bytes_at(1, 3).unwrap(), "bcd");
        assert_eq!(file.read_bytes_at(6, 0).unwrap(), "");
        assert_eq!(file.read_bytes_at(4, 3).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn writes_beyond_iovec_limit_keep_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.create(&dir.path().join("f")).unwrap();
        file.allocate(0, 8192).unwrap();
        assert_eq!(file.len().unwrap(), 8192);
        let bytes: Vec<u8> = (0..5000u32).flat_map(u32::to_le_bytes).collect();
        let slices: Vec<IoSlice<'_>> = bytes.chunks(7).map(IoSlice::new).collect();
        assert!(slices.len() > 2 * IOV_MAX);
        file.write_all_at(&slices, 3).unwrap();
        let mut found = vec![0; bytes.len()];
        file.read_exact_at(&mut found, 3).unwrap();
        assert_eq!(found, bytes);
    }
}
