//! Keys of the table of light queues.
//!
//! ```text
//! 'q' queue                        the queue's offsets
//! 'm' queue 0 offset u64           a message
//! 'c' queue                        committed offsets of pull consumers
//! 'd' 1 tp[20] index u64 slot u32  the queues that a deferred message will be added to
//!
//! queue = 0 name (light message queue) | 1 tp[20] name (lite topic)
//! ```

use std::ops::Range;

use duolog_record::entry::Address;
use duolog_record::light::LightQueue;
use duolog_types::{Offset, TopicId, TopicPartition};

use super::{PARTITION_BYTES, parse_partition, partition, topic_end};

/// A key above all [`queue`] keys.
pub const QUEUES_END: &[u8] = b"r";
/// The range of all [`commits`] keys.
pub const COMMITS: Range<&[u8]> = b"c".as_slice()..b"d".as_slice();

/// A queue. The keys sort as the queues do.
#[must_use]
pub fn queue(queue: &LightQueue) -> Vec<u8> {
    tagged(b'q', queue)
}

/// A key above the [`queue`] keys with this parent. No name has a byte of 0xff.
#[must_use]
pub fn queues_end(parent: Option<TopicPartition>) -> Vec<u8> {
    [queue(&LightQueue { parent, name: String::new() }), vec![u8::MAX]].concat()
}

/// The inverse of [`queue`] and of [`commits`].
#[must_use]
pub fn parse_queue(key: &[u8]) -> Option<LightQueue> {
    let (parent, name) = match key {
        [b'q' | b'c', 0, name @ ..] => (None, name),
        [b'q' | b'c', 1, rest @ ..] => {
            let (parent, name) = rest.split_at_checked(PARTITION_BYTES)?;
            (Some(parse_partition(parent)?), name)
        }
        _ => return None,
    };
    Some(LightQueue { parent, name: String::from_utf8(name.to_vec()).ok()? })
}

/// The message at an offset of a queue.
#[must_use]
pub fn message(queue: &LightQueue, offset: Offset) -> Vec<u8> {
    let mut key = tagged(b'm', queue);
    key.push(0);
    key.extend_from_slice(&offset.0.to_be_bytes());
    key
}

/// The offset in a [`message`] key.
#[must_use]
pub fn parse_message(key: &[u8]) -> Option<Offset> {
    key.last_chunk().map(|offset| Offset(i64::from_be_bytes(*offset)))
}

/// The committed offsets of a queue.
#[must_use]
pub fn commits(queue: &LightQueue) -> Vec<u8> {
    tagged(b'c', queue)
}

/// The queues of a deferred message.
#[must_use]
pub fn deferred(tp: TopicPartition, address: Address) -> Vec<u8> {
    [vec![b'd', 1], super::deferred(tp, address)].concat()
}

/// The keys of all [`deferred`] rows.
pub const DEFERRED: Range<&[u8]> = b"d".as_slice()..b"e".as_slice();

/// The keys that are deleted with a topic.
#[must_use]
pub fn of_topic(topic: TopicId) -> [Range<Vec<u8>>; 4] {
    b"qmcd".map(|tag| [vec![tag, 1], topic.0.to_vec()].concat()..[vec![tag, 1], topic_end(topic)].concat())
}

fn tagged(tag: u8, queue: &LightQueue) -> Vec<u8> {
    let parent = queue.parent.map(partition).unwrap_or_default();
    [[tag, u8::from(queue.parent.is_some())].as_slice(), parent.as_slice(), queue.name.as_bytes()].concat()
}
