//! Response encoder of ShareFetch and ShareAcknowledge, versions 1–2. Record batches are never copied.
//!
//! ```text
//! throttle i32, error i16, message, (fetch, or version 2: lock timeout i32),
//! [ topic id uuid,
//!   [ partition i32, (fetch: error i16, message), acknowledge error i16, message, current leader {i32, i32},
//!     (fetch: records, [ first offset i64, last offset i64, delivery count i16 ]) ] ],
//! node endpoints [ id i32, host, port i32, rack ]
//! ```
//!
//! Lengths are compact, and structures end with tagged fields.

use std::collections::BTreeSet;

use bytes::BufMut;
use duolog_broker::BrokerError;
use duolog_broker::api::share::{ShareError, SharePartitionResponse, ShareRecords, ShareResponse};
use duolog_types::NodeId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use crate::protocol::convert::{current_leader, endpoints, optional_broker_id};
use crate::protocol::error_codes::{share_error, share_fetch_error};
use crate::protocol::output::Output;
use crate::protocol::response::{CloseReason, Response};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

pub(super) fn encode(
    server: &ServerState,
    context: &RequestContext,
    throttle_ms: i32,
    result: Result<ShareResponse, ShareError>,
) -> Result<Response, CloseReason> {
    let is_fetch = context.header.api_key == ApiKey::ShareFetch as i16;
    let mut writer = Writer { server, out: Output::response(context.header, true), is_fetch, leaders: BTreeSet::new() };
    writer.out.buffer.put_i32(throttle_ms.max(context.throttle_ms));
    writer.error(result.as_ref().err(), share_error);
    let (lock_duration, partitions) = result.map(|done| (done.lock_duration, done.partitions)).unwrap_or_default();
    if is_fetch || context.header.version >= 2 {
        writer.out.buffer.put_i32(i32::try_from(lock_duration.as_millis()).unwrap_or(i32::MAX));
    }
    writer.topics(partitions);
    writer.out.endpoints(&endpoints(&server.broker, context.listener(), &writer.leaders));
    writer.out.no_tagged_fields();
    writer.out.finish()
}

struct Writer<'a> {
    server: &'a ServerState,
    out: Output,
    is_fetch: bool,
    leaders: BTreeSet<NodeId>,
}

impl Writer<'_> {
    fn topics(&mut self, mut partitions: Vec<SharePartitionResponse>) {
        let topics: Vec<_> = partitions.chunk_by_mut(|one, next| one.partition.topic == next.partition.topic).collect();
        self.out.array(topics.len());
        for topic in topics {
            self.out.buffer.put_slice(&topic[0].partition.topic.0);
            self.out.array(topic.len());
            for partition in topic {
                self.partition(partition);
            }
            self.out.no_tagged_fields();
        }
    }

    fn partition(&mut self, SharePartitionResponse { partition, acknowledged, fetched }: &mut SharePartitionResponse) {
        self.out.buffer.put_i32(partition.partition);
        if self.is_fetch {
            self.error(fetched.as_ref().err(), share_fetch_error);
        }
        self.error(acknowledged.as_ref().err(), share_error);
        self.leader(match (&*fetched, &*acknowledged) {
            (Err(error), _) | (_, Err(ShareError::Broker(error))) => Some(error),
            _ => None,
        });
        if self.is_fetch {
            self.records(fetched.as_mut().map(std::mem::take).unwrap_or_default());
        }
        self.out.no_tagged_fields();
    }

    fn error<E: ToString>(&mut self, error: Option<&E>, code_of: fn(&E) -> ResponseError) {
        let failure = error.map_or(Failure::NONE, |error| self.server.rejection(code_of(error), error.to_string()));
        self.out.error(failure.code, failure.message.as_deref());
    }

    /// As in Kafka, the fields are 0 unless the error concerns the leader. Then −1 means that it is unknown.
    fn leader(&mut self, error: Option<&BrokerError>) {
        let (id, epoch) = match error.filter(|error| share_fetch_error(error) == ResponseError::NotLeaderOrFollower) {
            Some(error) => {
                let (leader, epoch) = current_leader(self.server.broker.node_id(), error).unwrap_or((None, -1));
                self.leaders.extend(leader);
                (optional_broker_id(leader).0, epoch)
            }
            None => (0, 0),
        };
        self.out.buffer.put_i32(id);
        self.out.buffer.put_i32(epoch);
        self.out.no_tagged_fields();
    }

    fn records(&mut self, ShareRecords { batches, acquired }: ShareRecords) {
        self.out.records(batches);
        self.out.array(acquired.len());
        for range in acquired {
            self.out.buffer.put_i64(range.offsets.start.0);
            self.out.buffer.put_i64(range.offsets.end.0 - 1);
            self.out.buffer.put_i16(i16::try_from(range.delivery_count).unwrap_or(i16::MAX));
            self.out.no_tagged_fields();
        }
    }
}
