//! Writes that bypass the page cache.
//!
//! ```text
//!  pages   |         |         |         |         |
//!  write        [head|    whole pages    |tail]
//!              cached        direct       cached
//! ```
//!
//! No page is written both ways, and no byte of an earlier write is repeated. A direct write is not a flush: the
//! flusher's fdatasync makes all three parts durable.
//!
//! A direct write of a partial page would repeat acknowledged bytes, and could undo a concurrent repair. Only followers
//! write directly, because a leader's consumers read from the page cache. Asynchronous modes do not, because *received*
//! must not wait for the disk. The first such entry can still wait for the direct writes that are queued before it.
//!
//! This saves CPU, and costs a second file descriptor and a buffer of one huge page per active segment. If apply lags
//! by more than the tail cache, it reads from the disk.

use std::io::{self, IoSlice};
use std::sync::Arc;

use crate::Activity;
use crate::disk::{DIRECT_ALIGNMENT_BYTES, DiskFile};

/// The size of a huge page, and of the largest direct write.
const BUFFER_BYTES: usize = 2 << 20;

/// The direct writes to one file.
pub(crate) enum DirectWriter {
    Unopened,
    Open {
        direct: Arc<dyn DiskFile>,
        buffer: Buffer,
    },
    /// This file is written through the page cache.
    Unavailable,
}

impl DirectWriter {
    /// Has the effect of [`DiskFile::write_all_at`] on `file`, which must be the same in each call.
    pub(crate) fn write(&mut self, file: &dyn DiskFile, slices: &[IoSlice<'_>], position_bytes: u64) -> io::Result<()> {
        if matches!(self, Self::Unopened) {
            *self = Self::open(file).unwrap_or_else(Self::unavailable);
        }
        if let Self::Open { direct, buffer } = self {
            let _activity = Activity::begin("a direct write");
            match write_parts(file, &**direct, buffer.bytes(), slices, position_bytes) {
                // The file system needs a larger alignment.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => *self = Self::unavailable(error),
                result => return result,
            }
        }
        file.write_all_at(slices, position_bytes)
    }

    fn open(file: &dyn DiskFile) -> io::Result<Self> {
        Ok(Self::Open { direct: file.open_direct()?, buffer: Buffer::new()? })
    }

    fn unavailable(error: io::Error) -> Self {
        tracing::debug!(%error, "direct writes are unavailable; writing this file through the page cache");
        Self::Unavailable
    }
}

/// Writes in file order, so that a killed process leaves a prefix.
fn write_parts(
    cached: &dyn DiskFile,
    direct: &dyn DiskFile,
    buffer: &mut [u8],
    slices: &[IoSlice<'_>],
    mut position_bytes: u64,
) -> io::Result<()> {
    let mut left_bytes: usize = slices.iter().map(|slice| slice.len()).sum();
    let mut rest = slices.to_vec();
    let mut rest = &mut rest[..];
    while left_bytes > 0 {
        let in_page_bytes = (position_bytes % DIRECT_ALIGNMENT_BYTES as u64) as usize;
        let (file, part_bytes) = if in_page_bytes > 0 || left_bytes < DIRECT_ALIGNMENT_BYTES {
            (cached, left_bytes.min(DIRECT_ALIGNMENT_BYTES - in_page_bytes))
        } else {
            (direct, buffer.len().min(left_bytes - left_bytes % DIRECT_ALIGNMENT_BYTES))
        };
        let mut copied_bytes = 0;
        while copied_bytes < part_bytes {
            let count = rest[0].len().min(part_bytes - copied_bytes);
            buffer[copied_bytes..copied_bytes + count].copy_from_slice(&rest[0][..count]);
            IoSlice::advance_slices(&mut rest, count);
            copied_bytes += count;
        }
        file.write_all_at(&[IoSlice::new(&buffer[..part_bytes])], position_bytes)?;
        position_bytes += part_bytes as u64;
        left_bytes -= part_bytes;
    }
    Ok(())
}

/// Aligned memory, in one huge page if the kernel grants it. The disk then gets one piece instead of one per 4 KiB.
pub(crate) struct Buffer(*mut libc::c_void);

// SAFETY: the buffer owns its mapping, which is not tied to a thread.
unsafe impl Send for Buffer {}

impl Buffer {
    /// Leaves room for the alignment. The untouched part takes no memory.
    const MAPPED_BYTES: usize = 2 * BUFFER_BYTES;

    fn new() -> io::Result<Self> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses an unused address.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), Self::MAPPED_BYTES, access, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the range is the new mapping. After a failure it has small pages.
        unsafe { libc::madvise(start, Self::MAPPED_BYTES, libc::MADV_HUGEPAGE) };
        Ok(Self(start))
    }

    fn bytes(&mut self) -> &mut [u8] {
        let skipped_bytes = self.0.addr().next_multiple_of(BUFFER_BYTES) - self.0.addr();
        // SAFETY: the kernel has zeroed the mapping, and it is borrowed with `self`.
        let mapped = unsafe { std::slice::from_raw_parts_mut(self.0.cast::<u8>(), Self::MAPPED_BYTES) };
        &mut mapped[skipped_bytes..skipped_bytes + BUFFER_BYTES]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        // SAFETY: the range is the buffer's own mapping, and no borrow of it is left.
        unsafe { libc::munmap(self.0, Self::MAPPED_BYTES) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, RealDisk, SimDisk};

    /// The simulated disk asserts the alignment. On the real one, each read caches the zeros that the next write replaces.
    #[test]
    fn writes_of_any_size_and_position_are_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let disks: [&dyn Disk; 2] = [&SimDisk::new(), &RealDisk];
        for disk in disks {
            let file = disk.create(&dir.path().join("f")).unwrap();
            let mut expected = vec![0_u8; 3 << 20];
            file.allocate(0, expected.len() as u64).unwrap();
            let mut writer = DirectWriter::Unopened;
            let mut start = 0_usize;
            for size in [8_192_usize, 4_100, 8, 8_180, 1, BUFFER_BYTES + 20_000, 4_096, 300_000] {
                let bytes: Vec<u8> = (start..start + size).map(|at| (at % 251) as u8).collect();
                let slices: Vec<_> =
                    bytes.chunks(5_000).flat_map(|part| [&part[..0], part]).map(IoSlice::new).collect();
                writer.write(&*file, &slices, start as u64).unwrap();
                expected[start..start + size].copy_from_slice(&bytes);
                assert!(file.read_bytes_at(0, expected.len()).unwrap() == expected, "{size} bytes at {start}");
                start += size;
            }
            file.sync_data().unwrap();
        }
    }
}
