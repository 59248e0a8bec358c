//! The cleaner's policy: which files to replace by packs. It sees only sizes; the state's rows decide what a pack holds.

use std::ops::Range;

use duolog_commit_log::{PackSize, SegmentInfo, SegmentRole};
use duolog_types::LogIndex;

use crate::storage::cleaning::SMALL_BATCH_BYTES;

/// The active segment is sealed only to free or to sort this many bytes, or a quarter of a segment.
const SEAL_BYTES_MIN: u64 = 16 << 20;
/// With fewer batches per partition, a pack saves too few reads to be written early.
const EARLY_BATCHES_MIN: u64 = 4;
/// One disk read costs about as much as this many bytes of a sequential one.
const DISK_READ_BYTES: u64 = 32 << 10;
/// The least number of small files that are merged.
const MERGED_FILES_MIN: usize = 4;

/// A file with the size of its live batches.
#[derive(Debug, Clone)]
pub(super) struct MeasuredFile {
    pub(super) info: SegmentInfo,
    pub(super) live: PackSize,
    /// Whether it has existed for `log.pack_after_ms`, or is selected for early packing.
    pub(super) is_due: bool,
    /// Whether the file before it is not measured. No step spans such a file.
    pub(super) follows_gap: bool,
    /// Whether it may still hold the other half of a split.
    pub(super) predates_split: bool,
}

/// How much the cleaner may copy to free a byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    /// One byte: a file must be half dead, unless it predates a split.
    Normal,
    /// Nine bytes, because the disk is filling up.
    High,
    /// Any amount, on request. All segments are packed.
    Full,
}

/// The replacement of adjacent or overlapping files by packs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) range: Range<LogIndex>,
    /// The size of the files.
    pub(super) file_bytes: u64,
    /// The expected size of the packs.
    pub(super) copy_bytes: u64,
    /// Whether a file is still in the segment chain.
    pub(super) has_segment: bool,
    /// Whether reading the whole files is cheaper than a disk read per batch.
    pub(super) reads_whole_files: bool,
}

impl MeasuredFile {
    pub(super) fn reclaimable_bytes(&self) -> u64 {
        self.info.size_bytes.saturating_sub(self.live.file_bytes())
    }

    pub(super) fn is_worth_cleaning(&self, effort: Effort) -> bool {
        let freed = self.reclaimable_bytes();
        let copied = self.live.file_bytes();
        match effort {
            Effort::Normal if !self.predates_split => freed >= copied,
            Effort::Normal | Effort::High => freed * 9 >= copied,
            Effort::Full => freed > 0 || self.info.role != SegmentRole::Pack,
        }
    }

    /// Whether packing it speeds up catch-up reads.
    pub(super) fn is_scattered(&self) -> bool {
        let PackSize { batches, batch_bytes, partitions, .. } = self.live;
        self.info.role != SegmentRole::Pack && partitions > 1 && batch_bytes < batches * SMALL_BATCH_BYTES
    }

    /// Whether packing it before it is due speeds up catch-up reads enough.
    pub(super) fn is_worth_packing_early(&self, segment_size_bytes: u64) -> bool {
        !self.is_due
            && self.is_scattered()
            && self.live.batches >= self.live.partitions * EARLY_BATCHES_MIN
            && (self.info.role != SegmentRole::Active || self.live.batch_bytes >= seal_bytes_min(segment_size_bytes))
    }

    /// Whether to seal the active segment, so that it can be cleaned.
    pub(super) fn is_worth_sealing(&self, effort: Effort, segment_size_bytes: u64) -> bool {
        let bytes_min = seal_bytes_min(segment_size_bytes);
        let frees_enough = self.reclaimable_bytes() >= bytes_min && self.is_worth_cleaning(effort);
        let sorts_enough = self.live.batch_bytes >= bytes_min && self.is_due && self.is_scattered();
        effort == Effort::Full || frees_enough || sorts_enough
    }
}

fn seal_bytes_min(segment_size_bytes: u64) -> u64 {
    SEAL_BYTES_MIN.min(segment_size_bytes / 4)
}

/// The steps for sealed and cold files, which are sorted by first index. Steps that copy least per byte come first.
pub(super) fn plan(files: &[MeasuredFile], effort: Effort, segment_size_bytes: u64) -> Vec<Step> {
    let neighbours = files.chunk_by(|_, next| !next.follows_gap);
    let mut steps: Vec<_> = neighbours.flat_map(|files| plan_neighbours(files, effort, segment_size_bytes)).collect();
    // The order is coarse, because the search for rows is cheapest from one file to the next.
    steps.sort_by_key(|step| (step.copy_bytes * 4).div_ceil(step.file_bytes.max(1)).min(4));
    steps
}

fn plan_neighbours(mut files: &[MeasuredFile], effort: Effort, segment_size_bytes: u64) -> Vec<Step> {
    let mut steps = Vec::new();
    while let Some(first) = files.first() {
        let count = match files.iter().take_while(|file| file.live.batches == 0 && file.info.is_cold()).count() {
            // A crash or a snapshot has left two copies.
            _ if files.get(1).is_some_and(|next| next.info.range.start < first.info.range.end) => {
                let end = first.info.range.end.max(files[1].info.range.end);
                files.iter().take_while(|file| file.info.range.end <= end).count()
            }
            0 if first.is_worth_cleaning(effort) || first.is_due && first.is_scattered() => 1,
            0 => mergeable(files, segment_size_bytes),
            dead => dead,
        };
        let (taken, rest) = files.split_at(count.max(1));
        if count > 0 {
            steps.push(Step {
                range: first.info.range.start..taken.iter().map(|file| file.info.range.end).fold(LogIndex(0), Ord::max),
                file_bytes: taken.iter().map(|file| file.info.size_bytes).sum(),
                copy_bytes: taken.iter().map(|file| file.live.file_bytes()).sum(),
                has_segment: taken.iter().any(|file| !file.info.is_cold()),
                reads_whole_files: taken
                    .iter()
                    .all(|file| file.is_scattered() && file.info.size_bytes < file.live.batches * DISK_READ_BYTES),
            });
        }
        files = rest;
    }
    steps
}

/// How many of the first files to merge into one pack; 0 for none. The result is at least twice as large as each of them, so a byte
/// is merged only a logarithmic number of times.
fn mergeable(files: &[MeasuredFile], segment_size_bytes: u64) -> usize {
    let mut total = 0;
    let mut largest = 0;
    let mut count = 0;
    for (file, number) in files.iter().take_while(|file| file.info.is_cold()).zip(1..) {
        total += file.info.size_bytes;
        largest = largest.max(file.info.size_bytes);
        if total > segment_size_bytes {
            break;
        }
        if number >= MERGED_FILES_MIN && total >= 2 * largest {
            count = number;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use duolog_types::{BatchLocation, TopicId, TopicPartition};

    use super::*;
    use SegmentRole::{Active, Archive, Pack, Sealed};

    const KIB: u64 = 1 << 10;
    const SEGMENT_BYTES: u64 = 1_000 * KIB;

    /// A file of `size` KiB with `live` batches of 1 KiB in two partitions. A pack of size 0 holds exactly those.
    fn file(role: SegmentRole, range: Range<u64>, size: u64, live: u32) -> MeasuredFile {
        let mut pack = PackSize::default();
        for number in 0..live {
            let partition = TopicPartition { topic: TopicId([1; 16]), partition: number * 2 / live };
            pack.add(&BatchLocation { partition, index: LogIndex(range.start), start: number, size_bytes: 1 << 10 });
        }
        let size_bytes = if size == 0 { pack.file_bytes() } else { size * KIB };
        let info =
            SegmentInfo { path: "f".into(), role, range: LogIndex(range.start)..LogIndex(range.end), size_bytes };
        MeasuredFile { info, live: pack, is_due: false, follows_gap: false, predates_split: false }
    }

    fn ranges(files: &[MeasuredFile], effort: Effort) -> Vec<(u64, u64)> {
        plan(files, effort, SEGMENT_BYTES).iter().map(|step| (step.range.start.0, step.range.end.0)).collect()
    }

    #[test]
    fn effort_sets_the_dead_share_and_cheap_steps_come_first() {
        let files = [
            file(Pack, 0..1, 0, 900),
            file(Archive, 1..2, 1_000, 950),
            file(Archive, 2..3, 1_000, 520),
            file(Sealed, 3..4, 1_000, 450),
            file(Sealed, 4..5, 1_000, 0),
        ];
        assert_eq!(ranges(&files, Effort::Normal), [(4, 5), (3, 4)]);
        assert_eq!(ranges(&files, Effort::High), [(4, 5), (3, 4), (2, 3)]);
        assert_eq!(ranges(&files, Effort::Full), [(4, 5), (3, 4), (2, 3), (1, 2)]);
    }

    #[test]
    fn a_new_pack_is_left_alone_however_small() {
        for effort in [Effort::Normal, Effort::High, Effort::Full] {
            assert_eq!(ranges(&[MeasuredFile { is_due: true, ..file(Pack, 0..9, 0, 1) }], effort), []);
        }
    }

    #[test]
    fn dead_neighbours_and_overlapping_files_share_a_step() {
        let files =
            [file(Pack, 0..2, 9, 0), file(Archive, 2..4, 9, 0), file(Pack, 4..9, 0, 600), file(Sealed, 5..7, 620, 600)];
        assert_eq!(ranges(&files, Effort::Normal), [(0, 4), (4, 9)]);
        let after_crash = [file(Archive, 0..3, 9, 1), file(Pack, 0..9, 0, 2), file(Archive, 3..9, 9, 1)];
        assert_eq!(ranges(&after_crash, Effort::Normal), [(0, 9)]);
    }

    #[test]
    fn no_step_spans_a_file_that_is_not_measured() {
        let files = [file(Pack, 0..2, 9, 0), MeasuredFile { follows_gap: true, ..file(Pack, 7..9, 9, 0) }];
        assert_eq!(ranges(&files, Effort::Normal), [(0, 2), (7, 9)]);
    }

    #[test]
    fn old_segments_of_small_batches_are_packed() {
        let young = file(Sealed, 0..9, 1_000, 900);
        assert_eq!(ranges(&[MeasuredFile { is_due: true, ..young.clone() }], Effort::Normal), [(0, 9)]);
        assert_eq!(ranges(&[young], Effort::Normal), []);
    }

    #[test]
    fn early_packing_needs_several_batches_per_partition_and_seals_no_small_segment() {
        let is_early = |role, live| file(role, 0..9, 0, live).is_worth_packing_early(SEGMENT_BYTES);
        assert_eq!([is_early(Sealed, 7), is_early(Sealed, 8), is_early(Pack, 8)], [false, true, false]);
        assert_eq!([is_early(Active, 249), is_early(Active, 250)], [false, true]);
        let is_sealed = |is_due, live| {
            MeasuredFile { is_due, ..file(Active, 0..9, 0, live) }.is_worth_sealing(Effort::Normal, SEGMENT_BYTES)
        };
        assert_eq!([is_sealed(true, 249), is_sealed(true, 250), is_sealed(false, 250)], [false, true, false]);
    }

    /// Each new pack has a sixteenth of a segment, as with the default sizes.
    #[test]
    fn a_trickle_of_early_packs_leaves_few_files_and_is_merged_few_times() {
        const PACKS: u64 = 320;
        let mut files = Vec::new();
        let mut merged = 0;
        for at in 0..PACKS {
            files.push(file(Pack, at..at + 1, 0, 63));
            for (start, end) in ranges(&files, Effort::Normal) {
                assert!(at - start < 32, "an old pack is rewritten");
                files.retain(|file| !(start..end).contains(&file.info.range.start.0));
                files.push(file(Pack, start..end, 0, 63 * (end - start) as u32));
                files.sort_by_key(|file| file.info.range.start);
                merged += end - start;
            }
        }
        assert!(files.len() as u64 <= PACKS / 7 && merged <= 2 * PACKS, "{} files, {merged} merged", files.len());
    }

    #[test]
    fn only_packs_of_similar_size_are_merged() {
        let packs =
            |sizes: &[u32]| (0..).zip(sizes).map(|(at, live)| file(Pack, at..at + 1, 0, *live)).collect::<Vec<_>>();
        assert_eq!(ranges(&packs(&[500, 10, 10, 10]), Effort::Normal), []);
        assert_eq!(ranges(&packs(&[500, 10, 10, 10, 10]), Effort::Normal), [(1, 5)]);
        assert_eq!(ranges(&packs(&[300, 300, 300, 300]), Effort::Normal), [], "larger than a segment");
    }

    #[test]
    fn the_active_segment_is_sealed_only_for_a_gain() {
        let is_sealed = |size, live| file(Active, 0..9, size, live).is_worth_sealing(Effort::Normal, SEGMENT_BYTES);
        assert_eq!([is_sealed(200, 0), is_sealed(300, 0), is_sealed(900, 500)], [false, true, false]);
    }
}
