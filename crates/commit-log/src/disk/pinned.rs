//! Pages of the page cache that a pipe holds while their copy is verified.
//!
//! The kernel cannot evict such a page, so a socket gets the same page that was copied.
//!
//! `sendfile` would look the pages up again, and send an evicted one unverified. With a mapping, a read error is
//! SIGBUS.
//!
//! A socket refers to the pages until they are delivered, so log files must never be recycled or get holes punched. If
//! another process overwrites one, only the client's CRC check notices. `splice` has no flag against waiting for the
//! disk, so a worker waits if only pages in the middle of a batch are missing.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr::null_mut;

use bytes::Bytes;
use parking_lot::Mutex;

use super::DiskFile;

/// Linux's default for `fs.pipe-max-size`.
const PIPE_BYTES: libc::c_int = 1 << 20;
/// Larger pages allow folios that span a step of [`super::removal`].
const PAGE_BYTES: libc::c_long = 4096;
/// They take an eighth of Linux's default for `fs.pipe-user-pages-soft`.
const IDLE_PIPES_MAX: usize = 8;

/// Empty pipes.
static IDLE_PIPES: Mutex<Vec<PinnedPages>> = Mutex::new(Vec::new());

/// The pages of some batches, in order. It holds two file descriptors, so it must not wait for a client.
#[derive(Debug)]
pub struct PinnedPages {
    reader: PipeReader,
    writer: PipeWriter,
    size_bytes: usize,
}

impl PinnedPages {
    /// An empty pipe for about this many bytes. `None` if the system provides none.
    pub(crate) fn with_capacity(capacity_bytes: usize) -> Option<Self> {
        // SAFETY: only a number is passed.
        if capacity_bytes > PIPE_BYTES as usize || unsafe { libc::sysconf(libc::_SC_PAGESIZE) } != PAGE_BYTES {
            return None;
        }
        if let Some(idle) = IDLE_PIPES.lock().pop() {
            return Some(idle);
        }
        let (reader, writer) = io::pipe().ok()?;
        // SAFETY: only numbers are passed, and the descriptor is open.
        let pipe_bytes = unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETPIPE_SZ, PIPE_BYTES) };
        (pipe_bytes >= PIPE_BYTES).then_some(Self { reader, writer, size_bytes: 0 })
    }

    /// Appends the pages of a range, and only then reads it. After `None`, the pages must not be sent.
    pub(crate) fn read(&mut self, file: &dyn DiskFile, position_bytes: u64, length_bytes: usize) -> Option<Bytes> {
        let from = file.descriptor()?.as_raw_fd();
        // No flag keeps splice(2) from waiting for the disk.
        if !file.is_cached(position_bytes + length_bytes.checked_sub(1)? as u64) || !file.is_cached(position_bytes) {
            return None;
        }
        let to = self.writer.as_raw_fd();
        let mut position = libc::loff_t::try_from(position_bytes).ok()?;
        // SAFETY: the descriptors are open, and the position is valid for writes.
        let pinned =
            unsafe { libc::splice(from, &raw mut position, to, null_mut(), length_bytes, libc::SPLICE_F_NONBLOCK) };
        if usize::try_from(pinned) != Ok(length_bytes) {
            return None;
        }
        self.size_bytes += length_bytes;
        file.read_bytes_at(position_bytes, length_bytes).ok()
    }

    /// Sends the leading bytes that a non-blocking socket takes now, and returns their number. The caller writes the rest from its
    /// copy. That write also reports a broken connection.
    #[must_use]
    pub fn send(self, socket: BorrowedFd<'_>) -> usize {
        let from = self.reader.as_raw_fd();
        let to = socket.as_raw_fd();
        // SAFETY: the descriptors are open, and null positions are allowed.
        let sent = unsafe { libc::splice(from, null_mut(), to, null_mut(), self.size_bytes, libc::SPLICE_F_NONBLOCK) };
        let sent_bytes = usize::try_from(sent).unwrap_or(0);
        let mut idle = IDLE_PIPES.lock();
        if sent_bytes == self.size_bytes && idle.len() < IDLE_PIPES_MAX {
            idle.push(Self { size_bytes: 0, ..self });
        }
        sent_bytes
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::disk::{Disk, RealDisk};

    /// The socket takes only a part of the first range, whose rest must not reach the next socket.
    #[test]
    fn socket_gets_the_pages_that_were_read_even_after_a_removal() {
        // Both ranges span a step of the removal.
        const START_BYTES: usize = (4 << 20) - 5_000;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let content = Vec::from_iter(1..=251_u8).repeat(40_000);
        for length_bytes in [1_000_000, 10_000] {
            std::fs::write(&path, &content).unwrap();
            let file = RealDisk.open(&path).unwrap();
            // Some systems cannot pin pages.
            let Some(mut pages) = PinnedPages::with_capacity(length_bytes).filter(|_| file.is_cached(0)) else {
                return;
            };
            let copy = pages.read(&*file, START_BYTES as u64, length_bytes).unwrap();
            assert!(copy[..] == content[START_BYTES..][..length_bytes]);
            drop(file);
            RealDisk.remove(&path).unwrap();

            let (sender, mut receiver) = UnixStream::pair().unwrap();
            sender.set_nonblocking(true).unwrap();
            let sent_bytes = pages.send(sender.as_fd());
            drop(sender);
            let mut received = Vec::new();
            receiver.read_to_end(&mut received).unwrap();
            assert!(sent_bytes > 0 && received[..] == copy[..sent_bytes], "{sent_bytes} of {length_bytes} bytes");
        }
    }
}
