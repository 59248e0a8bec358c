//! Fetch response encoder, versions 4–18. It is handwritten so that record batches are never copied: they become
//! buffers of the frame, and only the surrounding fields are encoded.
//!
//! ```text
//! throttle i32, (7: error i16, session id i32),
//! [ (–12: topic string | 13: topic id uuid),
//!   [ partition i32, error i16, high watermark i64, last stable offset i64, (5: log start offset i64),
//!     aborted transactions: null or [ producer id i64, first offset i64 (12: tagged: none) ],
//!     (11: preferred read replica i32), records: length and pieces,
//!     (12: tagged: 0 diverging epoch {i32, i64}, 1 current leader {i32, i32}) ] (12: tagged: none) ]
//! (12: tagged: 16: 0 node endpoints [ id i32, host, port i32, rack ])
//! ```
//!
//! From version 12 on lengths are compact and structures end with tagged fields.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use duolog_broker::BrokerError;
use duolog_broker::api::{AbortedTransaction, Fetched, ItemResult, TopicRef};
use duolog_types::{IsolationLevel, NodeId};

use crate::protocol::convert::{KafkaNode, current_leader, endpoints, optional_broker_id};
use crate::protocol::error_codes::fetch_error;
use crate::protocol::header::RequestHeader;
use crate::protocol::output::Output;
use crate::protocol::response::{CloseReason, Response};
use crate::server_state::ServerState;

/// A Fetch response.
pub(super) struct FetchResult {
    pub(super) throttle_ms: i32,
    pub(super) error_code: i16,
    pub(super) session_id: i32,
    pub(super) topics: Vec<TopicResult>,
}

/// A topic as the request named it.
pub(super) struct TopicResult {
    pub(super) topic: TopicRef,
    pub(super) partitions: Vec<PartitionResult>,
}

/// A partition's result.
pub(super) struct PartitionResult {
    pub(super) index: i32,
    pub(super) fetched: ItemResult<Fetched>,
    /// The leader, as the preferred replica beside NOT_LEADER_OR_FOLLOWER. Without it, franz-go leaves a follower only for a
    /// higher leader epoch. Kafka raises the epoch when it removes a replica, but a Raft term stays.
    pub(super) way_back: Option<NodeId>,
}

impl FetchResult {
    pub(super) fn encode(
        self,
        server: &ServerState,
        listener: &str,
        header: RequestHeader,
        isolation: IsolationLevel,
    ) -> Result<Response, CloseReason> {
        let mut out = Output::response(header, header.version >= 12);
        let mut writer = Writer { server, version: header.version, isolation, leaders: BTreeSet::new() };
        writer.response(&mut out, self, listener);
        out.finish()
    }
}

struct Writer<'a> {
    server: &'a ServerState,
    version: i16,
    isolation: IsolationLevel,
    leaders: BTreeSet<NodeId>,
}

impl Writer<'_> {
    fn response(&mut self, out: &mut Output, result: FetchResult, listener: &str) {
        out.buffer.put_i32(result.throttle_ms);
        if self.version >= 7 {
            out.buffer.put_i16(result.error_code);
            out.buffer.put_i32(result.session_id);
        }
        out.array(result.topics.len());
        for topic in result.topics {
            self.topic(out, topic);
        }
        let nodes =
            if self.version >= 16 { endpoints(&self.server.broker, listener, &self.leaders) } else { Vec::new() };
        if nodes.is_empty() {
            out.no_tagged_fields();
        } else {
            tagged_fields(out, vec![(0, endpoint_bytes(&nodes))]);
        }
    }

    fn topic(&mut self, out: &mut Output, topic: TopicResult) {
        match &topic.topic {
            TopicRef::Id(id) => out.buffer.put_slice(&id.0),
            TopicRef::Name(name) => out.string(name),
        }
        out.array(topic.partitions.len());
        for partition in topic.partitions {
            self.partition(out, partition);
        }
        out.no_tagged_fields();
    }

    fn partition(&mut self, out: &mut Output, partition: PartitionResult) {
        out.buffer.put_i32(partition.index);
        match partition.fetched {
            Ok(fetched) => self.fetched(out, fetched),
            Err(error) => {
                let code = self.server.rejection(fetch_error(&error), error.to_string()).code;
                self.failed(out, code, &self.leader(&error), partition.way_back);
            }
        }
    }

    fn fetched(&mut self, out: &mut Output, fetched: Fetched) {
        let offsets = [fetched.high_watermark.0, fetched.last_stable_offset.0, fetched.log_start_offset.0];
        self.offsets(out, 0, offsets, &fetched.aborted, fetched.preferred_replica);
        out.records_with_unread(fetched.records, fetched.unread);
        let diverging = fetched.diverging.filter(|_| self.version >= 12);
        tagged_fields(
            out,
            diverging.map(|end| (0, pair(end.epoch.0, &end.end_offset.0.to_be_bytes()))).into_iter().collect(),
        );
    }

    fn failed(
        &mut self,
        out: &mut Output,
        code: i16,
        leader: &Option<(Option<NodeId>, i32)>,
        way_back: Option<NodeId>,
    ) {
        self.offsets(out, code, [-1, -1, -1], &[], way_back);
        out.records(Vec::new());
        let leader = leader.map(|(leader, epoch)| {
            self.leaders.extend(leader);
            (1, pair(optional_broker_id(leader).0, &epoch.to_be_bytes()))
        });
        tagged_fields(out, leader.into_iter().collect());
    }

    fn offsets(
        &self,
        out: &mut Output,
        code: i16,
        [high_watermark, last_stable, log_start]: [i64; 3],
        aborted: &[AbortedTransaction],
        preferred_replica: Option<NodeId>,
    ) {
        out.buffer.put_i16(code);
        out.buffer.put_i64(high_watermark);
        out.buffer.put_i64(last_stable);
        if self.version >= 5 {
            out.buffer.put_i64(log_start);
        }
        // Kafka returns null for read_uncommitted and a list for read_committed.
        if self.isolation == IsolationLevel::ReadCommitted {
            out.array(aborted.len());
            for transaction in aborted {
                out.buffer.put_i64(transaction.producer_id.0);
                out.buffer.put_i64(transaction.first_offset.0);
                out.no_tagged_fields();
            }
        } else {
            out.null_array();
        }
        if self.version >= 11 {
            out.buffer.put_i32(optional_broker_id(preferred_replica).0);
        }
    }

    fn leader(&self, error: &BrokerError) -> Option<(Option<NodeId>, i32)> {
        current_leader(self.server.broker.node_id(), error).filter(|_| self.version >= 12)
    }
}

/// Writes nothing before the flexible versions.
fn tagged_fields(out: &mut Output, fields: Vec<(usize, Bytes)>) {
    if !out.flexible {
        return;
    }
    out.uvarint(fields.len());
    for (tag, bytes) in fields {
        out.uvarint(tag);
        out.uvarint(bytes.len());
        out.buffer.put_slice(&bytes);
    }
}

/// A structure of an i32, another number, and no tagged fields.
fn pair(first: i32, second: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(13);
    bytes.put_i32(first);
    bytes.put_slice(second);
    bytes.put_u8(0);
    bytes.freeze()
}

fn endpoint_bytes(nodes: &[KafkaNode]) -> Bytes {
    let mut out = Output::new(BytesMut::new(), true);
    out.endpoints(nodes);
    out.buffer.freeze()
}
