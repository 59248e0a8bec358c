//! The placement of records whose partition the broker chooses.

use std::hash::Hasher;
use std::sync::Arc;

use siphasher::sip::SipHasher24;

use crate::hash::{SplitMix64, fnv1a};

/// The hash that maps a message group to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupHash {
    /// That of keys in Kafka's Java producer.
    Murmur2,
    /// That by which RocketMQ's gRPC clients choose the node of a send.
    SipHash,
}

impl GroupHash {
    /// The topic config that selects it.
    pub const CONFIG: &'static str = "duolog.message.group.hash";

    /// The value of that config.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Murmur2 => "murmur2",
            Self::SipHash => "siphash",
        }
    }
}

/// What determines the partition of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlaceBy<'a> {
    /// The name of its lite topic.
    LiteTopic(&'a str),
    /// The message group of a RocketMQ producer.
    MessageGroup(&'a [u8]),
    /// Its priority, which is the number of a partition.
    Priority(u32),
    /// Its key.
    Key(&'a [u8]),
    /// Nothing.
    Any {
        /// The partition, modulo their count, if that is a write queue.
        preferred: u32,
        /// A counter that spreads the other records.
        turn: u32,
    },
}

/// Chooses among the partitions of one topic, for every protocol.
#[derive(Debug, Clone)]
pub struct Partitioner {
    /// The number of partitions; at least 1.
    pub partitions: u32,
    /// The write queues, ascending. `None` means all.
    pub written: Option<Arc<[u32]>>,
    /// The topic's hash.
    pub group_hash: GroupHash,
}

impl Partitioner {
    /// A write queue, if the topic has any. A key or a message group moves only while its own partition is not a write queue.
    #[must_use]
    pub fn choose(&self, by: PlaceBy<'_>) -> u32 {
        let own = match (by, self.group_hash) {
            (PlaceBy::LiteTopic(name), _) => partition_of_key(name.as_bytes(), self.partitions),
            (PlaceBy::MessageGroup(group), GroupHash::SipHash) => partition_by_siphash(group, self.partitions),
            (PlaceBy::MessageGroup(key) | PlaceBy::Key(key), _) => partition_of_key(key, self.partitions),
            (PlaceBy::Priority(priority), _) => priority.min(self.partitions - 1),
            (PlaceBy::Any { preferred, .. }, _) => preferred % self.partitions,
        };
        let Some(written) = self.written.as_deref().filter(|written| !written.is_empty()) else { return own };
        // Mixing makes this choice independent of the first one, so all substitutes get a share.
        let substitute = |hash: u64| written[(SplitMix64::mix(hash) % written.len() as u64) as usize];
        match by {
            PlaceBy::LiteTopic(name) => written[partition_of_key(name.as_bytes(), written.len() as u32) as usize],
            _ if written.binary_search(&own).is_ok() => own,
            PlaceBy::MessageGroup(key) | PlaceBy::Key(key) => substitute(fnv1a(key)),
            // The next lower one, or else the lowest.
            PlaceBy::Priority(_) => written[written.partition_point(|partition| *partition <= own).saturating_sub(1)],
            PlaceBy::Any { turn, .. } => substitute(turn.into()),
        }
    }
}

/// The partition of a key, as in Kafka's default partitioner; 0 if there are no partitions.
#[must_use]
pub fn partition_of_key(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions.max(1)
}

fn partition_by_siphash(group: &[u8], partitions: u32) -> u32 {
    // Clients treat the hash as signed and take the non-negative remainder.
    let hash = siphash(group).cast_signed();
    u32::try_from(hash.rem_euclid(i64::from(partitions.max(1)))).unwrap_or(0)
}

/// SipHash-2-4 with the key of its reference tests: bytes 0 to 15.
fn siphash(data: &[u8]) -> u64 {
    let mut hasher = SipHasher24::new_with_keys(0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908);
    hasher.write(data);
    hasher.finish()
}

/// MurmurHash2 with Kafka's seed.
fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    // Keys are far shorter than 4 GiB; the hash is defined over the low 32 bits.
    let mut hash = SEED ^ data.len() as u32;
    let (words, rest) = data.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !rest.is_empty() {
        let tail = rest.iter().rev().fold(0, |tail, byte| tail << 8 | u32::from(*byte));
        hash = (hash ^ tail).wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values that Kafka's own tests expect.
    #[test]
    fn key_hash_matches_kafka() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
        }
    }

    /// SipHash reference vectors for the empty input, one zero byte, and bytes 0 to 14.
    #[test]
    fn siphash_matches_its_reference() {
        let bytes: Vec<u8> = (0..15).collect();
        for (length, hash) in [(0, 0x726f_db47_dd0e_0e31), (1, 0x74f8_39c5_93dc_67fd), (15, 0xa129_ca61_49be_45e5_u64)]
        {
            assert_eq!(siphash(&bytes[..length]), hash, "{length}");
        }
    }

    #[test]
    fn message_group_and_equal_key_share_a_partition_unless_the_topic_has_siphash() {
        for written in [None, Some([1, 2, 5].into())] {
            let topic = Partitioner { partitions: 6, written, group_hash: GroupHash::Murmur2 };
            for key in (0..64_u32).map(u32::to_be_bytes) {
                assert_eq!(topic.choose(PlaceBy::MessageGroup(&key)), topic.choose(PlaceBy::Key(&key)));
            }
        }
        let topic = Partitioner { partitions: 256, written: None, group_hash: GroupHash::SipHash };
        assert_eq!(topic.choose(PlaceBy::MessageGroup(&[0])), 0xfd);
        assert_eq!(topic.choose(PlaceBy::Key(b"abc")), 479_470_107 % 256);
    }

    #[test]
    fn only_records_for_other_than_write_queues_are_redirected() {
        let topic = Partitioner { partitions: 7, written: Some([1, 2, 5].into()), group_hash: GroupHash::Murmur2 };
        let targets = |preferred| -> std::collections::BTreeSet<u32> {
            (0..64).map(|round| topic.choose(PlaceBy::Any { preferred, turn: 6 * round })).collect()
        };
        assert_eq!((targets(2), targets(3)), ([2].into(), [1, 2, 5].into()));
        for key in (0..64_u32).map(u32::to_be_bytes) {
            let own = partition_of_key(&key, 7);
            let chosen = topic.choose(PlaceBy::Key(&key));
            assert!([1, 2, 5].contains(&chosen) && (chosen == own || ![1, 2, 5].contains(&own)));
        }
        assert_eq!([0, 4, 6].map(|priority| topic.choose(PlaceBy::Priority(priority))), [1, 2, 5]);
        assert_eq!(Partitioner { written: None, ..topic }.choose(PlaceBy::Priority(9)), 6);
    }

    #[test]
    fn every_input_maps_to_a_partition() {
        for n in 1..5 {
            assert!((0..100_u32).all(|key| partition_of_key(&key.to_be_bytes(), n) < n));
            assert!((0..100_u32).all(|group| partition_by_siphash(&group.to_be_bytes(), n) < n));
        }
        assert_eq!((partition_of_key(b"k", 0), partition_by_siphash(b"g", 0)), (0, 0));
        let used: std::collections::BTreeSet<u32> =
            (0..64).map(|group| partition_by_siphash(format!("g{group}").as_bytes(), 8)).collect();
        assert_eq!(used.len(), 8, "groups spread");
    }
}
