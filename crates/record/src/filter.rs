//! Two 64-bit Bloom filters per batch, which let a search for tags or for one message skip batches unread.
//!
//! The filters are stored, so neither the hash nor the indexed fields may change after the first release.

use duolog_types::{Offset, fnv1a};
use serde::{Deserialize, Serialize};

use crate::batch::framing::{Frame, Input};
use crate::{BATCH_HEADER_BYTES, Compression, RecordBatch};

/// Name of the record header that holds the tag of a message.
pub const TAG_HEADER: &str = "TAGS";
/// Name of the record header that holds the producer-assigned message id.
pub const MESSAGE_ID_HEADER: &str = "UNIQ_KEY";
/// Name of the record header that holds the space-separated keys of a message.
pub const KEYS_HEADER: &str = "KEYS";

/// Maximum records for indexing tags. More would saturate the filter.
const RECORDS_MAX: i32 = 64;
/// Maximum records for indexing ids and keys, which differ for each record.
const NAMED_RECORDS_MAX: i32 = 16;
/// Maximum size in bytes of an indexed batch.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum average size of the records that are preloaded. The parser skips most cache lines of larger ones.
const PRELOADED_RECORD_BYTES_MAX: usize = 1 << 10;
const CACHE_LINE_BYTES: usize = 64;

/// A Bloom filter of tags, with two bits per tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagFilter(pub u64);

/// A Bloom filter of message ids, the words of [`KEYS_HEADER`] and record keys, with four bits per name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameFilter(pub u64);

/// The filters of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchFilter {
    /// Its tags.
    pub tags: TagFilter,
    /// Its ids and keys.
    pub names: NameFilter,
}

impl TagFilter {
    /// Any tag.
    pub const ANY: Self = Self(u64::MAX);
    /// No tag.
    pub const NONE: Self = Self(0);

    /// The filter of one tag.
    #[must_use]
    pub fn of_tag(tag: &[u8]) -> Self {
        let hash = fnv(tag);
        Self(1 << (hash & 63) | 1 << (hash >> 32 & 63))
    }

    /// Whether the tag may be present. `query` is the filter of one tag.
    #[must_use]
    pub fn may_hold(self, query: Self) -> bool {
        self.0 & query.0 == query.0
    }
}

impl NameFilter {
    /// Any name.
    pub const ANY: Self = Self(u64::MAX);
    /// No name.
    pub const NONE: Self = Self(0);

    /// The filter of one id or key.
    #[must_use]
    pub fn of_name(name: &[u8]) -> Self {
        let hash = fnv(name);
        Self([0, 16, 32, 48].into_iter().fold(0, |bits, shift| bits | 1 << (hash >> shift & 63)))
    }

    /// Whether the name may be present. `query` is the filter of one name.
    #[must_use]
    pub fn may_hold(self, query: Self) -> bool {
        self.0 & query.0 == query.0
    }
}

impl BatchFilter {
    /// Matches everything.
    pub const ANY: Self = Self { tags: TagFilter::ANY, names: NameFilter::ANY };

    /// The filters of a batch; [`BatchFilter::ANY`] if it is compressed, large or corrupt.
    #[must_use]
    pub fn of_batch(batch: &RecordBatch) -> Self {
        let view = batch.view();
        let is_plain = view.compression() == Ok(Compression::None) && !view.is_control();
        if !is_plain || view.record_count() > RECORDS_MAX || batch.size_bytes() > BATCH_BYTES_MAX {
            return Self::ANY;
        }
        let names = if view.record_count() <= NAMED_RECORDS_MAX { NameFilter::NONE } else { NameFilter::ANY };
        let mut found = Self { tags: TagFilter::NONE, names };
        let records = &batch.bytes()[BATCH_HEADER_BYTES..];
        if usize::try_from(view.record_count()).is_ok_and(|count| records.len() <= count * PRELOADED_RECORD_BYTES_MAX) {
            preload(records);
        }
        let parsed = batch.for_each_frame(|frame| found.add_record(records, &frame));
        if parsed.is_ok() { found } else { Self::ANY }
    }

    /// Adds a record, read in place from the uncompressed `records` of its batch.
    fn add_record(&mut self, records: &[u8], frame: &Frame) {
        if let Some(key) = frame.key.clone() {
            self.add_name(&records[key]);
        }
        let mut input = Input::at(&records[frame.headers_start..], frame.headers_start);
        let mut blob = || input.blob().expect("the parser checked the headers").map(|range| &records[range]);
        for _ in 0..frame.header_count {
            let (Some(name), Some(value)) = (blob(), blob()) else { continue };
            if name == TAG_HEADER.as_bytes() {
                self.tags.0 |= TagFilter::of_tag(value).0;
            } else if name == KEYS_HEADER.as_bytes() || name == MESSAGE_ID_HEADER.as_bytes() {
                for word in value.split(|byte| *byte == b' ').filter(|word| !word.is_empty()) {
                    self.add_name(word);
                }
            }
        }
    }

    fn add_name(&mut self, name: &[u8]) {
        if self.names != NameFilter::ANY {
            self.names.0 |= NameFilter::of_name(name).0;
        }
    }
}

/// Loads bytes into the CPU's cache. A batch has usually left the cache when it is applied. These loads overlap, whereas
/// the parser waits for the length of each record before it can load the next one.
fn preload(bytes: &[u8]) {
    std::hint::black_box(bytes.iter().step_by(CACHE_LINE_BYTES).fold(0_u8, |sum, byte| sum ^ byte));
}

/// 64-bit FNV-1a. The high bits differ little for short inputs, so they are folded in.
fn fnv(bytes: &[u8]) -> u64 {
    let hash = fnv1a(bytes);
    hash ^ hash >> 29
}

/// A query for the next offset that may hold a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NameSearch {
    /// The offset to begin at.
    pub from: Offset,
    /// The filter of the name.
    pub name: NameFilter,
}

#[cfg(test)]
mod tests {
    use duolog_types::TimestampMs;

    use super::*;
    use crate::{BatchBuilder, RecordHeader};

    type Headers<'a> = &'a [(&'static str, &'a str)];

    fn batch(compression: Compression, records: &[(Option<&str>, Headers<'_>)]) -> RecordBatch {
        let mut builder = BatchBuilder::new().compression(compression);
        for (key, headers) in records {
            let headers: Vec<_> = headers.iter().map(|(name, value)| RecordHeader::text(name, *value)).collect();
            builder.push_with_headers(TimestampMs(1), key.map(str::as_bytes), Some(b"value"), &headers).unwrap();
        }
        builder.build().unwrap()
    }

    fn of(records: &[(Option<&str>, Headers<'_>)]) -> BatchFilter {
        BatchFilter::of_batch(&batch(Compression::None, records))
    }

    #[test]
    fn tag_filter_has_no_false_negatives_and_few_false_positives() {
        assert_eq!(of(&[(None, &[]), (None, &[])]).tags, TagFilter::NONE);
        let found = of(&[(None, &[("TAGS", "a")]), (None, &[]), (None, &[("TAGS", "b")])]).tags;
        assert!(found.may_hold(TagFilter::of_tag(b"a")) && found.may_hold(TagFilter::of_tag(b"b")));
        let others = (0..1_000).filter(|n| found.may_hold(TagFilter::of_tag(format!("tag-{n}").as_bytes()))).count();
        assert!(others < 30, "{others} of 1000");
    }

    #[test]
    fn key_filter_has_no_false_negatives_and_few_false_positives() {
        assert_eq!(of(&[(None, &[("TAGS", "a")])]).names, NameFilter::NONE);
        let found = of(&[
            (Some("group"), &[("UNIQ_KEY", "01A1B2C3D4E5F60007055A3B0000000001"), ("KEYS", "order-7 customer-9")]),
            (None, &[("UNIQ_KEY", "01A1B2C3D4E5F60007055A3B0000000002")]),
        ]);
        let names = [
            "group",
            "order-7",
            "customer-9",
            "01A1B2C3D4E5F60007055A3B0000000001",
            "01A1B2C3D4E5F60007055A3B0000000002",
        ];
        for name in names {
            assert!(found.names.may_hold(NameFilter::of_name(name.as_bytes())), "{name}");
        }
        let is_there = |n: &u32| found.names.may_hold(NameFilter::of_name(format!("order-{n}00").as_bytes()));
        let others = (0..10_000).filter(is_there).count();
        assert!(others < 200, "{others} of 10000");
    }

    #[test]
    fn unindexed_batch_matches_everything() {
        let many = vec![(None, [].as_slice()); RECORDS_MAX as usize + 1];
        assert_eq!(of(&many), BatchFilter::ANY);
        let fewer = of(&many[..=NAMED_RECORDS_MAX as usize]);
        assert_eq!(fewer, BatchFilter { tags: TagFilter::NONE, names: NameFilter::ANY });
        assert_eq!(BatchFilter::of_batch(&batch(Compression::Lz4, &many[..1])), BatchFilter::ANY);
        let mut corrupt = batch(Compression::None, &many[..1]).into_bytes().to_vec();
        corrupt[BATCH_HEADER_BYTES] = 0xff;
        assert_eq!(BatchFilter::of_batch(&RecordBatch::parse(corrupt.into()).unwrap()), BatchFilter::ANY);
        assert!(
            TagFilter::ANY.may_hold(TagFilter::of_tag(b"a")) && NameFilter::ANY.may_hold(NameFilter::of_name(b"a"))
        );
    }

    /// The filters are stored.
    #[test]
    fn filter_hashes_are_stable() {
        assert_eq!(TagFilter::of_tag(b""), TagFilter(0x4_0000_0002));
        assert_eq!(TagFilter::of_tag(b"order"), TagFilter(0x2_0008_0000_0000));
        assert_eq!(NameFilter::of_name(b"order"), NameFilter(0x2_0048_0100_0000));
    }
}
