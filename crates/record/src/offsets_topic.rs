//! The records of `__consumer_offsets`, in Kafka's formats.
//!
//! ```text
//! offset key     1 i16 │ group │ topic │ partition i32
//! offset value   3 i16 │ offset i64 │ leader epoch i32 │ metadata │ commit time i64
//! group key      2 i16 │ group
//! group value    3 i16 │ protocol type │ generation i32 │ protocol │ leader │ time i64 │ [member]
//! member         id │ instance id │ client id │ host │ rebalance timeout i32 │ session timeout i32 │ subscription bytes │ assignment bytes
//! ```
//!
//! A field without a type is a string. The types are those of [`crate::consumer_protocol`].

use bytes::{Buf, BufMut};
use duolog_types::TimestampMs;

use crate::consumer_protocol::{Reader, put_count, put_string};
use crate::group::{CommittedOffset, GroupId, GroupMetadata};

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
/// Kafka 2.3 to 3.x write this version of both values, so old monitors read it too.
const VALUE_VERSION: i16 = 3;
/// A larger group is encoded without its members, so that consumers can fetch it.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// The part of a key that follows the consumer group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The members of a classic group.
    Group,
    /// A committed offset.
    Offset { topic: String, partition: u32 },
}

pub fn encode_key(group: &GroupId, subject: &Subject) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_i16(if *subject == Subject::Group { GROUP_KEY } else { OFFSET_KEY });
    put_string(&mut bytes, &group.0);
    if let Subject::Offset { topic, partition } = subject {
        put_string(&mut bytes, topic);
        bytes.put_u32(*partition);
    }
    bytes
}

/// `None` if the key is malformed or has another type.
pub fn decode_key(mut bytes: &[u8]) -> Option<(GroupId, Subject)> {
    let key_type = bytes.try_get_i16().ok()?;
    let mut reader = Reader(bytes);
    let group = GroupId(reader.string()??.to_owned());
    let subject = match key_type {
        GROUP_KEY => Subject::Group,
        OFFSET_KEY => Subject::Offset { topic: reader.string()??.to_owned(), partition: reader.0.try_get_u32().ok()? },
        _ => return None,
    };
    Some((group, subject))
}

pub fn encode_offset(committed: &CommittedOffset) -> Vec<u8> {
    let mut bytes = VALUE_VERSION.to_be_bytes().to_vec();
    bytes.put_i64(committed.offset.0);
    bytes.put_i32(committed.leader_epoch.map_or(-1, |epoch| epoch.0));
    put_string(&mut bytes, &committed.metadata);
    bytes.put_i64(committed.commit_timestamp.0);
    bytes
}

/// `changed_at` is the time at which the group reached its state, if that is known.
pub fn encode_group(group: &GroupMetadata, changed_at: Option<TimestampMs>) -> Vec<u8> {
    let mut bytes = VALUE_VERSION.to_be_bytes().to_vec();
    put_string(&mut bytes, group.protocol_type.as_deref().unwrap_or_default());
    bytes.put_i32(group.generation);
    put_nullable(&mut bytes, group.protocol_name.as_deref());
    put_nullable(&mut bytes, group.leader.as_ref().map(|leader| leader.0.as_str()));
    bytes.put_i64(changed_at.map_or(-1, |time| time.0));
    let header_bytes = bytes.len();
    put_count(&mut bytes, group.members.len());
    for member in &group.members {
        put_string(&mut bytes, &member.member_id.0);
        put_nullable(&mut bytes, member.instance_id.as_ref().map(|id| id.0.as_str()));
        put_string(&mut bytes, &member.client_id);
        put_string(&mut bytes, &member.client_host);
        bytes.put_u32(member.rebalance_timeout_ms);
        bytes.put_u32(member.session_timeout_ms);
        let selected = member.protocols.iter().find(|protocol| Some(&protocol.name) == group.protocol_name.as_ref());
        for field in [selected.map_or(&[][..], |protocol| &protocol.metadata), &member.assignment] {
            put_count(&mut bytes, field.len());
            bytes.put_slice(field);
        }
        if bytes.len() > GROUP_BYTES_MAX {
            bytes.truncate(header_bytes);
            put_count(&mut bytes, 0);
            break;
        }
    }
    bytes
}

fn put_nullable(bytes: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_string(bytes, text),
        None => bytes.put_i16(-1),
    }
}
