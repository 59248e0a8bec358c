//! Table keys. Numbers are big endian, so keys sort numerically.
//!
//! ```text
//! meta            "applied" | "membership" | "run" | "bucket_epoch" | "feature_level" | "rebuilds" | "last_split"
//!                 "unsealed" | "pending_gaps"
//!                 'g' term u64              gap
//!                 'h' term u64 topic id[16] replays of a gap's records
//! catalog         'c'                       cluster
//!                 'v'                       catalog version
//!                 'p'                       next producer id
//!                 'r'                       partition numbers passed, over all wrap-arounds
//!                 'm' last number u32       range of partition numbers in use
//!                 'f'                       topic defaults
//!                 'q'                       client quotas
//!                 'w'                       whether expiry is paused
//!                 'y'                       recovery from a lost quorum
//!                 't' topic id[16]          topic
//!                 'n' name                  topic id
//!                 'd' topic id[16]          deleted topic
//!                 'e' name                  id of the last deleted topic
//!                 'g' group id              configs of a consumer group
//!                 'u' user name             user
//!                 'a' lengths, ACL          ACL; see `access.rs`
//!                 'x'                       topology
//!                 's'                       splits
//!                 'b'                       bucket epoch and backups
//!                 'b' epoch u64 random u128 corrupt object
//!                 'l' name                  link
//!                 'o' link, 0, topic name   promotion
//!                 'o' link, 1, key of ACL   ACL that follows the link's source
//! topics          't' topic id[16]          hosted topic
//!                 'p' tp[20]                hosted partition
//!                 'm' tp[20]                origin of a mirror partition
//!                 's' tp[20]                partition that a split has moved
//! consume_queue   tp[20] base offset u64    batch
//! time_index      tp[20] timestamp u64*     first batch with that running maximum
//! leader_epochs   tp[20] term u64           first offset
//! producers       tp[20] producer id u64    producer
//! groups          group id                  group
//! consumer_groups length u16, group id      header of a KIP-848 group
//!                 length u16, group id, 'm' member id   member
//!                 length u16, group id, 's' number u64  subscription that members share
//! offsets         length u16, group id, tp[20]   committed offset
//! pop             tp[20] kind u8, length u16, group id, 'c'                 cursor
//!                 tp[20] kind u8, length u16, group id, 'd' delivery u128   delivery
//!                 tp[20] kind u8, length u16, group id, 'e'                 state epoch of a share group
//!                 tp[20] kind u8, length u16, group id, 'l' name            cursor in a lite topic
//! hidden_messages tp[20] index u64 slot u32 deferred message
//! references      tp[20] offset u64         the deferred message that became visible there
//! timers          kind u8 time u64* index u64 slot u32   partition of the deferred message
//! transactions    't' transactional id      the coordinator's row
//!                 'b' transactional id      number of its last aborted transaction
//!                 'o' tp[20]                open transactions of a partition
//!                 'a' tp[20] offset u64     the transaction that the marker at that offset aborted
//!                 'c' length u16, group id, tp[20]   pending offset commits
//!                 'p' producer id u64       a producer that commits offsets
//!                 'z'                       the last pause for a backup, at feature level 1
//! compaction      tp[20]                    progress of compaction
//!                 tp[20] index u64 slot u32 rewritten batch
//! queue_locks     tp[20] group id           owner of the lock
//! light_queues    see `light.rs`
//! tiered_runs     tp[20] last offset u64    run in the bucket
//! prepared_ids    see `check_back.rs`
//!
//! tp = topic id[16] partition u32;   * = sign bit flipped, so that negative timestamps sort first
//! ```
//!
//! Offsets and producer ids of rows are never negative.

use duolog_record::group::{GroupId, MemberId};
use duolog_types::bucket::ObjectId;
use duolog_types::{DeliveryId, Offset, ProducerId, Term, TimestampMs, TopicId, TopicPartition};

use crate::{StateError, TableId};
use serde::{Deserialize, Serialize};

mod access;
pub mod check_back;
mod deferred;
pub mod light;
pub mod links;
pub mod transactions;

pub use access::{acl, user, user_acls};
pub use deferred::{
    TimerKind, deferred, reference, rewritten, split_deferred, split_timer, timer, timers_end, timers_from,
};

/// Meta: the applied position.
pub const APPLIED: &[u8] = b"applied";
/// Meta: the Raft membership.
pub const MEMBERSHIP: &[u8] = b"membership";
/// Meta: the run of the sequencer.
pub const RUN: &[u8] = b"run";
/// Meta: the bucket epoch of a data group.
pub const BUCKET_EPOCH: &[u8] = b"bucket_epoch";
/// Meta: the feature level of a broker group, unless it is the first.
pub const FEATURE_LEVEL: &[u8] = b"feature_level";
/// Key of the rebuilds of the broker group.
pub const REBUILDS: &[u8] = b"rebuilds";
/// Meta: the last split of a data group.
pub const LAST_SPLIT: &[u8] = b"last_split";
/// Meta: the permission to acknowledge before the commit.
pub const UNSEALED: &[u8] = b"unsealed";
/// Meta: the gaps whose partitions are not listed yet.
pub const PENDING_GAPS: &[u8] = b"pending_gaps";
/// Catalog: the splits.
pub const SPLITS: &[u8] = b"s";
/// Catalog: the cluster.
pub const CLUSTER: &[u8] = b"c";
/// Catalog: the topology.
pub const TOPOLOGY: &[u8] = b"x";
/// Catalog: the bucket epoch and the backups.
pub const BUCKET: &[u8] = b"b";
/// Catalog: the catalog version.
pub const CATALOG_VERSION: &[u8] = b"v";
/// Catalog: the next producer id.
pub const NEXT_PRODUCER_ID: &[u8] = b"p";
/// Catalog: the counter of partition numbers.
pub const NEXT_PARTITION_NUMBER: &[u8] = b"r";
/// Catalog: the cluster defaults of topic configs.
pub const TOPIC_DEFAULTS: &[u8] = b"f";
/// Catalog: all client quotas.
pub const CLIENT_QUOTAS: &[u8] = b"q";
/// Catalog: whether expiry is paused.
pub const EXPIRY: &[u8] = b"w";
/// Catalog: the recovery from a lost quorum.
pub const RECOVERY: &[u8] = b"y";

/// Length of a partition's key, the prefix of all its rows.
pub const PARTITION_BYTES: usize = 20;

/// Catalog: a topic by id.
#[must_use]
pub fn catalog_topic(id: TopicId) -> Vec<u8> {
    tagged(b't', &id.0)
}

/// Catalog: a range of partition numbers that a topic uses, by its last number.
#[must_use]
pub fn used_numbers(last: u32) -> Vec<u8> {
    tagged(b'm', &last.to_be_bytes())
}

/// Catalog: a topic id by name.
#[must_use]
pub fn catalog_name(name: &str) -> Vec<u8> {
    tagged(b'n', name.as_bytes())
}

/// Catalog: a deleted topic by id.
#[must_use]
pub fn catalog_deleted(id: TopicId) -> Vec<u8> {
    tagged(b'd', &id.0)
}

/// Catalog: the id of the last deleted topic with a name.
#[must_use]
pub fn catalog_deleted_name(name: &str) -> Vec<u8> {
    tagged(b'e', name.as_bytes())
}

/// Catalog: the configs of a consumer group.
#[must_use]
pub fn catalog_group(group: &GroupId) -> Vec<u8> {
    tagged(b'g', group.0.as_bytes())
}

/// Topics: a topic that has partitions here.
#[must_use]
pub fn topic(id: TopicId) -> Vec<u8> {
    tagged(b't', &id.0)
}

/// Topics: a hosted partition.
#[must_use]
pub fn topic_partition(tp: TopicPartition) -> Vec<u8> {
    tagged(b'p', &partition(tp))
}

/// Topics: a partition that a split has moved.
#[must_use]
pub fn moved(tp: TopicPartition) -> Vec<u8> {
    tagged(b's', &partition(tp))
}

/// The prefix of all rows of a partition.
#[must_use]
pub fn partition(tp: TopicPartition) -> Vec<u8> {
    let mut key = Vec::with_capacity(PARTITION_BYTES + 8);
    key.extend_from_slice(&tp.topic.0);
    key.extend_from_slice(&tp.partition.to_be_bytes());
    key
}

/// A key above all rows of a partition.
#[must_use]
pub fn partition_end(tp: TopicPartition) -> Vec<u8> {
    let mut key = partition(tp);
    key.extend_from_slice(&[u8::MAX; 9]);
    key
}

/// A key above all rows of all partitions of a topic, in tables whose keys begin with the topic's id.
#[must_use]
pub fn topic_end(id: TopicId) -> Vec<u8> {
    let mut key = id.0.to_vec();
    key.extend_from_slice(&[u8::MAX; 13]);
    key
}

/// Consume queue: a batch.
///
/// # Panics
/// When the offset is negative.
#[must_use]
pub fn batch(tp: TopicPartition, base_offset: Offset) -> Vec<u8> {
    let offset = u64::try_from(base_offset.0).expect("offsets of rows are not negative");
    with_number(tp, offset)
}

/// Tiered runs: a run, by the offset of its last record. So a scan from any of its offsets finds it.
///
/// # Panics
/// When the offset is negative.
#[must_use]
pub fn tiered_run(tp: TopicPartition, last_offset: Offset) -> Vec<u8> {
    batch(tp, last_offset)
}

/// Time index: a running maximum.
#[must_use]
pub fn time(tp: TopicPartition, timestamp: TimestampMs) -> Vec<u8> {
    with_number(tp, timestamp.0.cast_unsigned() ^ SIGN_BIT)
}

/// Meta: the gap after a term.
#[must_use]
pub fn gap(term: Term) -> Vec<u8> {
    [b"g".as_slice(), &term.0.to_be_bytes()].concat()
}

/// Meta: the prefix of the replays of a gap's records.
#[must_use]
pub fn gap_replays(term: Term) -> Vec<u8> {
    tagged(b'h', &term.0.to_be_bytes())
}

/// Meta: the replays of a gap's records of one topic.
#[must_use]
pub fn replays(term: Term, topic: TopicId) -> Vec<u8> {
    [gap_replays(term).as_slice(), &topic.0].concat()
}

/// Catalog: an object that a verification has found corrupt.
#[must_use]
pub fn corrupt_object(id: ObjectId) -> Vec<u8> {
    [BUCKET, &id.epoch.to_be_bytes(), &id.random.to_be_bytes()].concat()
}

/// Leader epochs: a term.
#[must_use]
pub fn epoch(tp: TopicPartition, term: Term) -> Vec<u8> {
    with_number(tp, term.0)
}

/// Producers: a producer.
#[must_use]
pub fn producer(tp: TopicPartition, id: ProducerId) -> Vec<u8> {
    with_number(tp, id.0.cast_unsigned())
}

/// Groups: a group.
#[must_use]
pub fn group(id: &GroupId) -> Vec<u8> {
    id.0.as_bytes().to_vec()
}

/// Offsets: the prefix of all offsets of a group.
///
/// # Panics
/// If the id is longer than 65,535 bytes, which a Kafka string cannot be.
#[must_use]
pub fn group_offsets(id: &GroupId) -> Vec<u8> {
    let length = u16::try_from(id.0.len()).expect("a Kafka string has at most 32,767 bytes");
    let mut key = Vec::with_capacity(2 + id.0.len() + PARTITION_BYTES);
    key.extend_from_slice(&length.to_be_bytes());
    key.extend_from_slice(id.0.as_bytes());
    key
}

/// Consumer groups: the header of a group, and the prefix of its members.
#[must_use]
pub fn consumer_group(id: &GroupId) -> Vec<u8> {
    group_offsets(id)
}

/// Consumer groups: a member.
#[must_use]
pub fn consumer_member(id: &GroupId, member: &MemberId) -> Vec<u8> {
    [&consumer_group(id), b"m".as_slice(), member.0.as_bytes()].concat()
}

/// Consumer groups: the prefix of a group's subscriptions.
#[must_use]
pub fn consumer_subscriptions(id: &GroupId) -> Vec<u8> {
    [&consumer_group(id), b"s".as_slice()].concat()
}

/// Consumer groups: a subscription.
#[must_use]
pub fn consumer_subscription(id: &GroupId, number: u64) -> Vec<u8> {
    [consumer_subscriptions(id).as_slice(), number.to_be_bytes().as_slice()].concat()
}

/// Offsets: a committed offset.
#[must_use]
pub fn committed_offset(id: &GroupId, tp: TopicPartition) -> Vec<u8> {
    let mut key = group_offsets(id);
    key.extend_from_slice(&partition(tp));
    key
}

/// The kind of group that a pop queue belongs to. Groups of different kinds may have the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum QueueKind {
    /// A RocketMQ consumer group.
    Pop,
    /// A Kafka share group (KIP-932).
    Share,
}

/// Pop: the prefix of the rows of all groups of a kind in a partition.
#[must_use]
pub fn pop_kind(tp: TopicPartition, kind: QueueKind) -> Vec<u8> {
    let mut key = partition(tp);
    key.push(match kind {
        QueueKind::Pop => b'p',
        QueueKind::Share => b's',
    });
    key
}

/// Pop: the state epoch of a share group in a partition.
#[must_use]
pub fn share_epoch(tp: TopicPartition, id: &GroupId) -> Vec<u8> {
    let mut key = pop_group(tp, QueueKind::Share, id);
    key.push(b'e');
    key
}

/// Pop: the prefix of all rows of a group in a partition.
///
/// # Panics
/// If the id is longer than 65,535 bytes, which a group name cannot be.
#[must_use]
pub fn pop_group(tp: TopicPartition, kind: QueueKind, id: &GroupId) -> Vec<u8> {
    let length = u16::try_from(id.0.len()).expect("a group's name has at most 32,767 bytes");
    let mut key = pop_kind(tp, kind);
    key.extend_from_slice(&length.to_be_bytes());
    key.extend_from_slice(id.0.as_bytes());
    key
}

/// Pop: a group's cursor in a partition.
#[must_use]
pub fn pop_cursor(tp: TopicPartition, kind: QueueKind, id: &GroupId) -> Vec<u8> {
    let mut key = pop_group(tp, kind, id);
    key.push(b'c');
    key
}

/// Pop: a group's cursor in a lite topic.
#[must_use]
pub fn lite_cursor(tp: TopicPartition, id: &GroupId, name: &str) -> Vec<u8> {
    [&pop_group(tp, QueueKind::Pop, id), b"l".as_slice(), name.as_bytes()].concat()
}

/// Pop: the prefix of a group's deliveries in a partition.
#[must_use]
pub fn pop_deliveries(tp: TopicPartition, kind: QueueKind, id: &GroupId) -> Vec<u8> {
    let mut key = pop_group(tp, kind, id);
    key.push(b'd');
    key
}

/// Pop: a delivery.
#[must_use]
pub fn pop_delivery(tp: TopicPartition, kind: QueueKind, id: &GroupId, delivery: DeliveryId) -> Vec<u8> {
    let mut key = pop_deliveries(tp, kind, id);
    key.extend_from_slice(&delivery.0.to_be_bytes());
    key
}

/// Splits a pop key into partition, group and, for a delivery row, the delivery id.
#[must_use]
pub fn split_pop(key: &[u8]) -> Option<(TopicPartition, GroupId, Option<DeliveryId>)> {
    let (tp, rest) = key.split_at_checked(PARTITION_BYTES)?;
    let (length, rest) = rest.get(1..)?.split_at_checked(2)?;
    let (id, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(length.try_into().ok()?)))?;
    let delivery = match rest.split_first()? {
        (b'c' | b'e', []) | (b'l', _) => None,
        (b'd', delivery) => Some(DeliveryId(u128::from_be_bytes(delivery.try_into().ok()?))),
        _ => return None,
    };
    Some((parse_partition(tp)?, GroupId(String::from_utf8(id.to_vec()).ok()?), delivery))
}

/// Queue locks: a group's lock of a partition.
#[must_use]
pub fn queue_lock(tp: TopicPartition, id: &GroupId) -> Vec<u8> {
    let mut key = partition(tp);
    key.extend_from_slice(id.0.as_bytes());
    key
}

/// Splits a [`queue_lock`] key into partition and group.
#[must_use]
pub fn split_queue_lock(key: &[u8]) -> Option<(TopicPartition, GroupId)> {
    let (tp, id) = key.split_at_checked(PARTITION_BYTES)?;
    Some((parse_partition(tp)?, GroupId(String::from_utf8(id.to_vec()).ok()?)))
}

/// The group in a [`committed_offset`] key.
#[must_use]
pub fn group_of_offset(key: &[u8]) -> Option<GroupId> {
    let (length, rest) = key.split_at_checked(2)?;
    let (id, partition) = rest.split_at_checked(usize::from(u16::from_be_bytes(length.try_into().ok()?)))?;
    let id = String::from_utf8(id.to_vec()).ok()?;
    (partition.len() == PARTITION_BYTES).then_some(GroupId(id))
}

/// The smallest key above all keys with this prefix; `None` when there is none.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

/// Splits a [`batch`], [`time`], [`epoch`], [`producer`] or [`reference()`] key into partition and number.
///
/// # Errors
/// `BadKey`.
pub fn split(table: TableId, key: &[u8]) -> Result<(TopicPartition, u64), StateError> {
    let bad = || StateError::BadKey { table: table.name(), found: key.len(), expected: "28 bytes" };
    let (prefix, number) = key.split_at_checked(PARTITION_BYTES).ok_or_else(bad)?;
    let number = u64::from_be_bytes(number.try_into().map_err(|_| bad())?);
    Ok((parse_partition(prefix).ok_or_else(bad)?, number))
}

/// The timestamp in a [`time`] key, from the number that [`split`] returned.
#[must_use]
pub fn timestamp_of(number: u64) -> TimestampMs {
    TimestampMs((number ^ SIGN_BIT).cast_signed())
}

/// Parses a partition from exactly 20 bytes.
#[must_use]
pub fn parse_partition(bytes: &[u8]) -> Option<TopicPartition> {
    let (topic, partition) = bytes.split_at_checked(16)?;
    Some(TopicPartition {
        topic: TopicId(topic.try_into().ok()?),
        partition: u32::from_be_bytes(partition.try_into().ok()?),
    })
}

/// What precedes the partition in the keys of its ranges.
pub(crate) fn partition_tags(table: TableId) -> &'static [&'static str] {
    match table {
        TableId::ConsumeQueue
        | TableId::TimeIndex
        | TableId::LeaderEpochs
        | TableId::Producers
        | TableId::Pop
        | TableId::DeferredMessages
        | TableId::References
        | TableId::Compaction
        | TableId::QueueLocks
        | TableId::TieredRuns => &[""],
        TableId::Transactions => &["o", "a"],
        TableId::LightQueues => &["q\x01", "m\x01", "c\x01", "d\x01"],
        TableId::PreparedIds => &["i"],
        TableId::Meta
        | TableId::Catalog
        | TableId::Topics
        | TableId::Timers
        | TableId::Groups
        | TableId::Offsets
        | TableId::ConsumerGroups => &[],
    }
}

/// The partition with which a row moves in a split. `None` if the key does not begin with one.
#[must_use]
pub fn owner(table: TableId, key: &[u8]) -> Option<TopicPartition> {
    // The tombstone of a moved partition stays.
    let tags = if table == TableId::Topics { &["p", "m"] } else { partition_tags(table) };
    let rest = tags.iter().find_map(|tag| key.strip_prefix(tag.as_bytes()))?;
    parse_partition(rest.get(..PARTITION_BYTES)?)
}

const SIGN_BIT: u64 = 1 << 63;

fn tagged(tag: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + rest.len());
    key.push(tag);
    key.extend_from_slice(rest);
    key
}

fn with_number(tp: TopicPartition, number: u64) -> Vec<u8> {
    let mut key = partition(tp);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    const TP: TopicPartition = TopicPartition { topic: TopicId([3; 16]), partition: 258 };

    #[test]
    fn rows_that_a_split_moves_have_an_owner() {
        let lite = duolog_record::light::LightQueue::lite(TP, "a");
        for (table, key, expected) in [
            (TableId::ConsumeQueue, partition_end(TP), Some(TP)),
            (TableId::Topics, topic_partition(TP), Some(TP)),
            (TableId::Topics, links::mirror(TP), Some(TP)),
            (TableId::Transactions, transactions::open(TP), Some(TP)),
            (TableId::LightQueues, light::commits(&lite), Some(TP)),
            (TableId::LightQueues, light::queues_end(Some(TP)), Some(TP)),
            (TableId::LightQueues, light::queues_end(None), None),
            (TableId::Topics, moved(TP), None),
            (TableId::DeferredMessages, TP.topic.0.to_vec(), None),
        ] {
            assert_eq!(owner(table, &key), expected, "{table:?}: {key:?}");
        }
    }

    #[test]
    fn keys_sort_numerically() {
        assert!(batch(TP, Offset(255)) < batch(TP, Offset(256)));
        assert!(time(TP, TimestampMs(-1)) < time(TP, TimestampMs(0)));
        assert!(time(TP, TimestampMs(i64::MAX)) > time(TP, TimestampMs(5)));
        let next = TopicPartition { partition: 259, ..TP };
        assert!(batch(TP, Offset(i64::MAX)) < batch(next, Offset(0)));
    }

    #[test]
    fn keys_round_trip() {
        assert_eq!(split(TableId::ConsumeQueue, &batch(TP, Offset(77))), Ok((TP, 77)));
        let (_, number) = split(TableId::TimeIndex, &time(TP, TimestampMs(-9))).unwrap();
        assert_eq!(timestamp_of(number), TimestampMs(-9));
        split(TableId::Producers, b"short").unwrap_err();
    }

    #[test]
    fn offset_keys_of_groups_never_overlap() {
        let a = GroupId("a".into());
        let ab = GroupId("ab".into());
        let end = prefix_end(&group_offsets(&a)).unwrap();
        let key = committed_offset(&ab, TP);
        assert!(key < group_offsets(&a) || key >= end);
        assert_eq!(group_of_offset(&key), Some(ab));
        assert_eq!(group_of_offset(&key[..key.len() - 1]), None);
    }

    #[test]
    fn pop_keys_round_trip() {
        let a = GroupId("a".into());
        let ab = GroupId("ab".into());
        assert_eq!(split_pop(&pop_cursor(TP, QueueKind::Pop, &ab)), Some((TP, ab, None)));
        let key = pop_delivery(TP, QueueKind::Share, &a, DeliveryId(7 << 100));
        assert_eq!(split_pop(&key), Some((TP, a, Some(DeliveryId(7 << 100)))));
        assert_eq!(split_pop(&key[..key.len() - 1]), None);
        assert!(key < topic_end(TP.topic));
    }

    #[test]
    fn prefix_end_carries_over() {
        assert_eq!(prefix_end(&[1, 255]), Some(vec![2]));
        assert_eq!(prefix_end(&[255, 255]), None);
    }
}
