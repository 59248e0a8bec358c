//! Zeros ahead of a log's end, which halve the time of small flushes.
//!
//! The first write to a block from `fallocate` changes the file's metadata, and its flush must write that too. A write over zeros
//! changes only data. The zeros pay for that change once per step, with the next flush.
//!
//! ```text
//!  │ records │ zeros │ only allocated │
//! ```
//!
//! Both kinds of space read as zeros, so recovery cannot tell them apart. Zeros double the bytes written, so a log with large
//! flushes writes none.

use std::io::{self, IoSlice};
use std::ops::Range;

use crate::disk::DiskFile;

/// A log writes zeros while its flushes have fewer bytes on average.
const SMALL_FLUSH_BYTES: u64 = 64 << 10;
/// The zeros of one write. More would delay the flush that includes them.
const STEP_BYTES: u64 = 256 << 10;
const PIECE_BYTES: u64 = 16 << 10;

static PIECE: [u8; PIECE_BYTES as usize] = [0; PIECE_BYTES as usize];

/// The moving average of a log's flushes.
#[derive(Clone, Copy)]
pub(crate) struct FlushSize {
    mean_bytes: u64,
}

impl FlushSize {
    /// That of a log without a flush. It is not small.
    pub(crate) const UNKNOWN: Self = Self { mean_bytes: SMALL_FLUSH_BYTES };

    pub(crate) fn add(&mut self, bytes: u64) {
        self.mean_bytes = (7 * self.mean_bytes + bytes) / 8;
    }
}

/// The zeros in the active segment.
#[derive(Default)]
pub(crate) struct Zeros {
    end_bytes: u64,
}

impl Zeros {
    /// Whether the page cache may have zeros at or after a position.
    pub(crate) fn reach(&self, position_bytes: u64) -> bool {
        position_bytes < self.end_bytes
    }

    /// Writes more if the next flush could pass their end. `free` is the allocated space after the last record.
    pub(crate) fn extend(&mut self, file: &dyn DiskFile, free: Range<u64>, flushes: FlushSize) -> io::Result<()> {
        let start = self.end_bytes.max(free.start);
        let end = (start / PIECE_BYTES * PIECE_BYTES + STEP_BYTES).min(free.end);
        if flushes.mean_bytes >= SMALL_FLUSH_BYTES || self.reach(free.start + SMALL_FLUSH_BYTES) || start >= end {
            return Ok(());
        }
        let piece = |at: u64| IoSlice::new(&PIECE[..(end - at).min(PIECE_BYTES) as usize]);
        file.write_all_at(&Vec::from_iter((start..end).step_by(PIECE.len()).map(piece)), start)?;
        self.end_bytes = end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, SimDisk};

    const KIB: u64 = 1 << 10;

    /// The part of a file of ones that each call has overwritten.
    fn written(flush_bytes: &[u64], calls: &[Range<u64>]) -> Vec<Option<Range<u64>>> {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/log")).unwrap();
        let file = disk.create(Path::new("/log/file")).unwrap();
        let (mut zeros, mut flushes) = (Zeros::default(), FlushSize::UNKNOWN);
        flush_bytes.iter().for_each(|bytes| flushes.add(*bytes));
        let call = |free: &Range<u64>| {
            file.write_all_at(&[IoSlice::new(&vec![1; 1 << 20])], 0).unwrap();
            zeros.extend(&*file, free.clone(), flushes).unwrap();
            let bytes = file.read_bytes_at(0, 1 << 20).unwrap();
            Some(
                bytes.iter().position(|byte| *byte == 0)? as u64..bytes.iter().rposition(|byte| *byte == 0)? as u64 + 1,
            )
        };
        calls.iter().map(call).collect()
    }

    #[test]
    fn zeros_stay_between_the_records_and_the_end_of_the_space() {
        let end = 900 * KIB + 8;
        let calls = [1_000, 100 * KIB, 200 * KIB, 700 * KIB + 8, 890 * KIB].map(|start| start..end);
        let expected = [Some(1_000..256 * KIB), None, Some(256 * KIB..512 * KIB), Some(700 * KIB + 8..end), None];
        assert_eq!(written(&[KIB], &calls), expected);
    }

    #[test]
    fn only_a_log_with_small_flushes_writes_zeros() {
        let calls = [0..1 << 20, 0..0];
        let burst = |small_count| [vec![KIB; 50], vec![1 << 20], vec![KIB; small_count]].concat();
        for (flush_bytes, is_written) in
            [(vec![], false), (vec![64 * KIB; 50], false), (burst(1), false), (burst(9), true)]
        {
            assert_eq!(written(&flush_bytes, &calls)[0].is_some(), is_written, "{flush_bytes:?}");
        }
    }
}
