//! The comparison of the records of a mirror and its source.
//!
//! Records at the same offset must be equal. Both sides compact independently, so in a compacted topic a record that only one side
//! has is a *suspect*: it is a difference only if no later record has its key. Compaction may also remove a tombstone, after all
//! earlier records of its key, and any record without a key.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use duolog_admin_api::{DifferenceKind, RecordDifference, Verified};
use duolog_record::Record;

/// The keys that a comparison tracks.
pub(super) const KEYS_MAX: usize = 1_000_000;
const LISTED_MAX: usize = 20;

/// A record, with hashes in place of its bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Digest {
    pub(super) offset: i64,
    timestamp_ms: i64,
    key: Option<u64>,
    value: Option<u64>,
    headers: u64,
}

impl Digest {
    pub(super) fn of(record: &Record) -> Self {
        Self {
            offset: record.offset.0,
            timestamp_ms: record.timestamp.0,
            key: record.key.as_ref().map(hash),
            value: record.value.as_ref().map(hash),
            headers: record.headers.iter().fold(0_u64, |earlier, header| hash((earlier, &header.key, &header.value))),
        }
    }

    fn difference(self, other: Self) -> Option<DifferenceKind> {
        let fields = [
            (self.key != other.key, DifferenceKind::Key),
            (self.value != other.value, DifferenceKind::Value),
            (self.headers != other.headers, DifferenceKind::Headers),
            (self.timestamp_ms != other.timestamp_ms, DifferenceKind::Timestamp),
        ];
        fields.into_iter().find_map(|(differs, kind)| differs.then_some(kind))
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The state of a comparison between two ranges of offsets.
#[derive(Default)]
pub(super) struct Comparison {
    compacts: bool,
    /// The limit of each map.
    keys_max: usize,
    /// By key.
    suspects: BTreeMap<u64, RecordDifference>,
    /// The offset of the mirror's last record of each key, unless that is a tombstone.
    live: BTreeMap<u64, i64>,
    has_untracked_keys: bool,
    /// Whether a record was not checked because of `keys_max`.
    pub(super) is_incomplete: bool,
}

impl Comparison {
    pub(super) fn new(compacts: bool, keys_max: usize) -> Self {
        Self { compacts, keys_max, ..Self::default() }
    }

    /// Compares the records of the next range of offsets.
    pub(super) fn merge(&mut self, source: Vec<Digest>, mirror: Vec<Digest>, report: &mut Verified) {
        let mut sources = source.into_iter().peekable();
        let mut mirrors = mirror.into_iter().peekable();
        while let Some(offset) = sources.peek().into_iter().chain(mirrors.peek()).map(|next| next.offset).min() {
            let source = sources.next_if(|next| next.offset == offset);
            let mirror = mirrors.next_if(|next| next.offset == offset);
            if self.compacts {
                self.track(source, mirror);
            }
            let kind = match (source, mirror) {
                (Some(source), Some(mirror)) => source.difference(mirror),
                _ if self.compacts => continue,
                (Some(_), None) => Some(DifferenceKind::Missing),
                (None, _) => Some(DifferenceKind::Extra),
            };
            match kind {
                Some(kind) => add_difference(report, RecordDifference { offset, kind }),
                None => report.records += 1,
            }
        }
    }

    fn track(&mut self, source: Option<Digest>, mirror: Option<Digest>) {
        let Some(Digest { offset, key: Some(key), value, .. }) = mirror.or(source) else { return };
        self.suspects.remove(&key);
        match (mirror, value) {
            (None, Some(_)) => self.suspect(key, offset, DifferenceKind::Missing),
            (None, None) => match self.live.get(&key).copied() {
                Some(offset) => self.suspect(key, offset, DifferenceKind::StaleKey),
                None => self.is_incomplete |= self.has_untracked_keys,
            },
            (Some(_), None) => _ = self.live.remove(&key),
            (Some(_), Some(_)) => {
                self.live.insert(key, offset);
                if self.live.len() > self.keys_max {
                    self.live.pop_first();
                    self.has_untracked_keys = true;
                }
                if source.is_none() {
                    self.suspect(key, offset, DifferenceKind::StaleKey);
                }
            }
        }
    }

    fn suspect(&mut self, key: u64, offset: i64, kind: DifferenceKind) {
        if self.suspects.len() < self.keys_max {
            self.suspects.insert(key, RecordDifference { offset, kind });
        } else {
            self.is_incomplete = true;
        }
    }

    /// Clears the suspects that have the keys of these later records.
    pub(super) fn supersede(&mut self, later: &[Digest]) {
        for key in later.iter().filter_map(|digest| digest.key) {
            self.suspects.remove(&key);
        }
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// By offset.
    pub(super) fn suspects(&self) -> Vec<RecordDifference> {
        let mut suspects: Vec<RecordDifference> = self.suspects.values().copied().collect();
        suspects.sort_unstable_by_key(|suspect| suspect.offset);
        suspects
    }
}

pub(super) fn add_difference(report: &mut Verified, difference: RecordDifference) {
    report.difference_count += 1;
    if report.differences.len() < LISTED_MAX {
        report.differences.push(difference);
    }
}

#[cfg(test)]
mod tests {
    use duolog_admin_api::DifferenceKind::{Extra, Headers, Key, Missing, StaleKey, Timestamp, Value};
    use duolog_record::RecordHeader;
    use duolog_types::{Offset, TimestampMs};

    use super::*;

    /// An upper-case letter is the tombstone of the lower-case key.
    fn record(offset: i64, letter: u8) -> Record {
        Record {
            offset: Offset(offset),
            timestamp: TimestampMs(1),
            arrival: Record::NO_ARRIVAL,
            key: Some(vec![letter.to_ascii_lowercase()].into()),
            value: letter.is_ascii_lowercase().then(Default::default),
            headers: vec![RecordHeader::text("h", "i")],
        }
    }

    /// One letter per offset; `.` has no record.
    fn log(letters: &str) -> Vec<Digest> {
        let records = (0..).zip(letters.bytes()).filter(|(_, letter)| *letter != b'.');
        records.map(|(offset, letter)| Digest::of(&record(offset, letter))).collect()
    }

    fn differences(comparison: &mut Comparison, source: &str, mirror: &str) -> Vec<(i64, DifferenceKind)> {
        let mut report = Verified::default();
        comparison.merge(log(source), log(mirror), &mut report);
        report.differences.into_iter().chain(comparison.suspects()).map(|found| (found.offset, found.kind)).collect()
    }

    #[test]
    fn every_field_is_compared() {
        for (other, expected) in [
            (Record { arrival: TimestampMs(2), ..record(0, b'a') }, None),
            (record(0, b'b'), Some(Key)),
            (record(0, b'A'), Some(Value)),
            (Record { value: Some("v".into()), ..record(0, b'a') }, Some(Value)),
            (Record { headers: vec![RecordHeader::text("hi", "")], ..record(0, b'a') }, Some(Headers)),
            (Record { timestamp: TimestampMs(2), ..record(0, b'a') }, Some(Timestamp)),
        ] {
            assert_eq!(Digest::of(&record(0, b'a')).difference(Digest::of(&other)), expected);
        }
    }

    #[test]
    fn without_compaction_both_sides_need_every_record() {
        let found = differences(&mut Comparison::new(false, 9), "a..ab", "..aac");
        assert_eq!(found, [(0, Missing), (2, Extra), (4, Key)]);
    }

    #[test]
    fn compaction_explains_all_but_the_last_record_of_a_key() {
        for (source, mirror, expected) in [
            ("a.ab", ".bab", None),
            ("aAb", "..b", None),
            ("..b", "aAb", None),
            ("aAA", "aA.", None),
            ("aab", "a.b", Some((1, Missing))),
            ("..b", "a.b", Some((0, StaleKey))),
            ("aAb", "a.b", Some((0, StaleKey))),
            (".Ab", "a.b", Some((0, StaleKey))),
            ("aa", "Aa", Some((0, Value))),
        ] {
            let found = differences(&mut Comparison::new(true, 9), source, mirror);
            assert_eq!(found, expected.as_slice(), "{source} and {mirror}");
        }
    }

    #[test]
    fn record_after_the_end_clears_its_key() {
        let mut comparison = Comparison::new(true, 9);
        assert_eq!(differences(&mut comparison, "..", "ab"), [(0, StaleKey), (1, StaleKey)]);
        comparison.supersede(&log("..a"));
        assert_eq!(comparison.suspects(), [RecordDifference { offset: 1, kind: StaleKey }]);
    }

    #[test]
    fn limit_is_reported_only_if_it_may_hide_a_difference() {
        for (source, mirror, expected) in [("abc", "abc", false), ("abc", "...", true), ("abcD", "abc.", true)] {
            let mut comparison = Comparison::new(true, 2);
            differences(&mut comparison, source, mirror);
            assert_eq!(comparison.is_incomplete, expected, "{source} and {mirror}");
        }
    }
}
