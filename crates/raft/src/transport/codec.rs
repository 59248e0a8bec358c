//! Conversions between openraft's messages and the inter-node protobuf types.

use std::io;

use bytes::Bytes;
use duolog_commit_log::LogEntry;
use duolog_node::clock::ClockReport;
use duolog_node::disk_space::DiskState;
use duolog_node::fitness::{UnfitReason, UnfitReasons};
use duolog_node::generations::Generation;
use duolog_state::EntryKind;
use duolog_types::{
    BatchLocation, Endpoint, FeatureLevel, FlushPolicy, LogIndex, NodeId, Protocol, Term, TopicId, TopicPartition,
};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use tonic::Status;

use crate::types::raft_times::RaftTimes;
use crate::types::type_config::{
    AppendResult, Member, Proposal, RaftEntry, RaftLogId, RaftMembership, RaftVote, TypeConfig, raft_log_id, term_of,
};

/// Generated types of `cluster.proto`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod proto {
    tonic::include_proto!("duolog.cluster.v1");
}

/// Largest message between nodes: one entry of 100 MiB and its frame.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;

pub(crate) fn log_id_to_wire(id: &RaftLogId) -> proto::LogId {
    proto::LogId { term: term_of(id), index: id.index }
}

pub(crate) fn log_id_from_wire(id: &proto::LogId) -> RaftLogId {
    raft_log_id(id.term, id.index)
}

pub fn vote_to_wire(vote: &RaftVote) -> proto::Vote {
    proto::Vote { term: vote.leader_id.term, node_id: vote.leader_id.voted_for, committed: vote.committed }
}

pub(crate) fn vote_from_wire(vote: Option<&proto::Vote>) -> Result<RaftVote, Status> {
    let vote = vote.ok_or_else(|| Status::invalid_argument("the request has no vote"))?;
    Ok(if vote.committed {
        RaftVote::new_committed(vote.term, vote.node_id)
    } else {
        RaftVote::new(vote.term, vote.node_id)
    })
}

pub fn flush_to_wire(flush: FlushPolicy) -> u32 {
    match flush {
        FlushPolicy::Now => 0,
        FlushPolicy::WithinMs(ms) => ms.saturating_add(1),
    }
}

pub fn flush_from_wire(flush: u32) -> FlushPolicy {
    match flush {
        0 => FlushPolicy::Now,
        ms => FlushPolicy::WithinMs(ms - 1),
    }
}

pub fn unfit_to_wire(reasons: UnfitReasons) -> Vec<proto::Unfit> {
    reasons
        .into_iter()
        .map(|(reason, description)| proto::Unfit { reason: reason.name().to_owned(), description })
        .collect()
}

pub fn unfit_from_wire(reasons: &[proto::Unfit]) -> UnfitReasons {
    let parse = |name: &str| UnfitReason::ALL.into_iter().find(|reason| reason.name() == name);
    reasons.iter().filter_map(|unfit| Some((parse(&unfit.reason)?, unfit.description.clone()))).collect()
}

pub fn disk_to_wire(state: DiskState) -> proto::DiskState {
    match state {
        DiskState::Writable => proto::DiskState::Writable,
        DiskState::ReadOnly => proto::DiskState::ReadOnly,
        DiskState::Exhausted => proto::DiskState::Exhausted,
    }
}

pub fn disk_from_wire(state: proto::DiskState) -> DiskState {
    match state {
        proto::DiskState::Writable => DiskState::Writable,
        proto::DiskState::ReadOnly => DiskState::ReadOnly,
        proto::DiskState::Exhausted => DiskState::Exhausted,
    }
}

pub fn log_entry_to_wire(entry: LogEntry) -> proto::Entry {
    proto::Entry {
        term: entry.term.0,
        index: entry.index.0,
        kind: u32::from(entry.kind),
        flush: flush_to_wire(entry.flush),
        body: entry.body,
    }
}

pub(crate) fn log_entry_from_wire(entry: proto::Entry) -> Result<LogEntry, Status> {
    Ok(LogEntry {
        index: LogIndex(entry.index),
        term: Term(entry.term),
        kind: u8::try_from(entry.kind).map_err(|_| Status::invalid_argument("entry kind is out of range"))?,
        flush: flush_from_wire(entry.flush),
        body: entry.body,
    })
}

/// Returns the message and the body of a lane's frame.
pub(crate) fn append_to_wire(
    group: u32,
    id: u64,
    request: &AppendEntriesRequest<TypeConfig>,
) -> (proto::LaneRequest, Vec<Bytes>) {
    let split = |entry: &RaftEntry| {
        let proto::Entry { term, index, kind, flush, body } = log_entry_to_wire(to_log_entry(entry));
        let body_bytes = u32::try_from(body.len()).expect("the log limits the size of a body");
        (proto::EntryHeader { term, index, kind, flush, body_bytes }, body)
    };
    let (entries, bodies) = request.entries.iter().map(split).unzip();
    let append = proto::AppendRequest {
        group,
        vote: Some(vote_to_wire(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_to_wire),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_wire),
        entries,
        id,
        in_sync_replicas: Vec::new(),
        replica: 0,
    };
    (proto::LaneRequest { append: Some(append), renewals: Vec::new() }, bodies)
}

/// The inverse of [`append_to_wire`]. The entries share the frame's body.
pub fn append_from_wire(
    request: proto::AppendRequest,
    mut bodies: Bytes,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let join = |proto::EntryHeader { term, index, kind, flush, body_bytes }| {
        if bodies.len() < body_bytes as usize {
            return Err(Status::invalid_argument("an entry exceeds its frame"));
        }
        let entry = proto::Entry { term, index, kind, flush, body: bodies.split_to(body_bytes as usize) };
        from_log_entry(log_entry_from_wire(entry)?).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(request.vote.as_ref())?,
        prev_log_id: request.prev.as_ref().map(log_id_from_wire),
        leader_commit: request.leader_commit.as_ref().map(log_id_from_wire),
        entries: request.entries.into_iter().map(join).collect::<Result<_, _>>()?,
    })
}

pub(crate) fn response_to_wire(response: &AppendResult) -> proto::AppendReply {
    use proto::append_reply::Outcome;
    let reply = |outcome: Outcome| proto::AppendReply { outcome: outcome.into(), ..Default::default() };
    match response {
        Ok(_) => reply(Outcome::Success),
        Err(AppendError::Conflict { .. }) => reply(Outcome::Conflict),
        Err(AppendError::HigherVote(vote)) => {
            proto::AppendReply { vote: Some(vote_to_wire(vote)), ..reply(Outcome::HigherVote) }
        }
    }
}

/// The response to a request with the entries after `prev` up to `last`. A follower accepts all of them or none.
pub(crate) fn response_from_wire(
    response: &proto::AppendReply,
    prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> Result<AppendResult, Status> {
    use proto::append_reply::Outcome;
    Ok(match response.outcome() {
        Outcome::Success => Ok(last),
        Outcome::Conflict => {
            let log_id = prev.ok_or_else(|| Status::invalid_argument("the start of the log cannot conflict"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Outcome::HigherVote => Err(AppendError::HigherVote(vote_from_wire(response.vote.as_ref())?)),
    })
}

pub(crate) fn vote_request_to_wire(group: u32, replica: u64, request: &VoteRequest<TypeConfig>) -> proto::VoteRequest {
    proto::VoteRequest {
        group,
        replica,
        vote: Some(vote_to_wire(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id_to_wire),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_wire),
    }
}

pub(crate) fn vote_request_from_wire(request: &proto::VoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
    let mut vote_request =
        VoteRequest::new(vote_from_wire(request.vote.as_ref())?, request.last.as_ref().map(log_id_from_wire));
    vote_request.leadership_transfer_from =
        request.transfer_from.map(|vote| vote_from_wire(Some(&vote))).transpose()?;
    Ok(vote_request)
}

pub fn clocks_to_wire(ClockReport { wall_us, cluster_us, is_confirmed }: ClockReport) -> proto::Clocks {
    proto::Clocks { wall_us, cluster_us, is_confirmed }
}

pub fn clocks_from_wire(proto::Clocks { wall_us, cluster_us, is_confirmed }: proto::Clocks) -> ClockReport {
    ClockReport { wall_us, cluster_us, is_confirmed }
}

pub(crate) fn vote_reply_to_wire(response: &VoteResponse<TypeConfig>, clocks: ClockReport) -> proto::VoteReply {
    proto::VoteReply {
        vote: Some(vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        clocks: Some(clocks_to_wire(clocks)),
        last: response.last_log_id.as_ref().map(log_id_to_wire),
    }
}

pub(crate) fn vote_reply_from_wire(reply: &proto::VoteReply) -> Result<VoteResponse<TypeConfig>, Status> {
    Ok(VoteResponse::new(
        vote_from_wire(reply.vote.as_ref())?,
        reply.last.as_ref().map(log_id_from_wire),
        reply.granted,
    ))
}

pub(crate) fn transfer_to_wire(
    group: u32,
    replica: u64,
    request: &TransferLeaderRequest<TypeConfig>,
) -> proto::TransferRequest {
    proto::TransferRequest {
        group,
        replica,
        from: Some(vote_to_wire(request.from_leader())),
        to: *request.to_node_id(),
        last: request.last_log_id().map(log_id_to_wire),
    }
}

pub(crate) fn transfer_from_wire(
    request: &proto::TransferRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, Status> {
    Ok(TransferLeaderRequest::new(
        vote_from_wire(request.from.as_ref())?,
        request.to,
        request.last.as_ref().map(log_id_from_wire),
    ))
}

/// Encodes a member.
pub fn member_to_wire(node: NodeId, member: Member) -> proto::Member {
    proto::Member {
        node_id: node.0,
        incarnation: member.incarnation,
        rack: member.rack,
        host: member.host,
        grpc_port: u32::from(member.grpc_port),
        endpoints: member.endpoints.into_iter().map(endpoint_to_wire).collect(),
    }
}

/// The inverse of [`member_to_wire`]. Invalid ports become 0.
pub fn member_from_wire(member: &proto::Member) -> Member {
    let port = |number| u16::try_from(number).unwrap_or(0);
    Member {
        host: member.host.clone(),
        grpc_port: port(member.grpc_port),
        endpoints: member.endpoints.iter().filter_map(endpoint_from_wire).collect(),
        incarnation: member.incarnation.clone(),
        rack: member.rack.clone(),
    }
}

pub fn generation_to_wire(Generation { run, number }: Generation) -> proto::Generation {
    proto::Generation { run, number }
}

pub fn generation_from_wire(proto::Generation { run, number }: proto::Generation) -> Generation {
    Generation { run, number }
}

pub fn level_from_wire(level: u32) -> FeatureLevel {
    FeatureLevel(u8::try_from(level).unwrap_or(u8::MAX))
}

pub fn times_to_wire(times: RaftTimes) -> proto::RaftTimes {
    let RaftTimes { heartbeat_interval_ms, election_timeout_min_ms, election_timeout_max_ms } = times;
    proto::RaftTimes { heartbeat_interval_ms, election_timeout_min_ms, election_timeout_max_ms }
}

pub fn times_from_wire(times: proto::RaftTimes) -> RaftTimes {
    let proto::RaftTimes { heartbeat_interval_ms, election_timeout_min_ms, election_timeout_max_ms } = times;
    RaftTimes { heartbeat_interval_ms, election_timeout_min_ms, election_timeout_max_ms }
}

fn endpoint_to_wire(Endpoint { protocol, listener, host, port }: Endpoint) -> proto::Endpoint {
    let protocol = match protocol {
        Protocol::Kafka => proto::endpoint::Protocol::Kafka,
        Protocol::Rocketmq => proto::endpoint::Protocol::Rocketmq,
        Protocol::Http => proto::endpoint::Protocol::Http,
        Protocol::Remoting => proto::endpoint::Protocol::Remoting,
    };
    proto::Endpoint { protocol: protocol.into(), listener, host, port: port.into() }
}

/// `None` for an unknown protocol or an invalid port.
fn endpoint_from_wire(endpoint: &proto::Endpoint) -> Option<Endpoint> {
    let protocol = match endpoint.protocol.try_into().ok()? {
        proto::endpoint::Protocol::Kafka => Protocol::Kafka,
        proto::endpoint::Protocol::Rocketmq => Protocol::Rocketmq,
        proto::endpoint::Protocol::Http => Protocol::Http,
        proto::endpoint::Protocol::Remoting => Protocol::Remoting,
    };
    let port = endpoint.port.try_into().ok()?;
    Some(Endpoint { protocol, listener: endpoint.listener.clone(), host: endpoint.host.clone(), port })
}

/// A membership with its log id, for a snapshot's header.
pub(crate) fn stored_membership_to_bytes(membership: &crate::types::type_config::StoredMembership) -> Bytes {
    serde_json::to_vec(membership).expect("a membership is plain data").into()
}

/// The inverse of [`stored_membership_to_bytes`].
pub(crate) fn stored_membership_from_bytes(
    bytes: &[u8],
) -> Result<crate::types::type_config::StoredMembership, String> {
    serde_json::from_slice(bytes).map_err(|error| format!("stored membership: {error}"))
}

/// Converts an openraft entry to a log entry. Memberships are rare and small, so they use JSON, which every version can
/// read.
pub fn to_log_entry(entry: &RaftEntry) -> LogEntry {
    let (kind, flush, body) = match &entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, FlushPolicy::Now, Bytes::new()),
        EntryPayload::Membership(membership) => {
            let json = serde_json::to_vec(membership).expect("a membership is plain data");
            (EntryKind::Membership, FlushPolicy::Now, json.into())
        }
        EntryPayload::Normal(proposal) => (proposal.kind, proposal.flush, proposal.body.clone()),
    };
    LogEntry {
        index: LogIndex(entry.log_id.index),
        term: Term(term_of(&entry.log_id)),
        kind: kind.to_byte(),
        flush,
        body,
    }
}

/// The inverse of [`to_log_entry`].
pub(crate) fn from_log_entry(entry: LogEntry) -> Result<RaftEntry, io::Error> {
    let log_id = raft_log_id(entry.term.0, entry.index.0);
    let kind = EntryKind::from_byte(entry.kind)
        .ok_or_else(|| io::Error::other(format!("entry {} has the unknown kind {}", entry.index, entry.kind)))?;
    let payload = match kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Membership => {
            let membership: RaftMembership = serde_json::from_slice(&entry.body)
                .map_err(|e| io::Error::other(format!("membership of entry {}: {e}", entry.index)))?;
            EntryPayload::Membership(membership)
        }
        EntryKind::Batches | EntryKind::Command | EntryKind::RunBarrier => {
            EntryPayload::Normal(Proposal { kind, flush: entry.flush, body: entry.body })
        }
    };
    Ok(RaftEntry { log_id, payload })
}

pub(crate) fn location_to_wire(location: &BatchLocation) -> proto::BatchLocation {
    let BatchLocation { partition: TopicPartition { topic, partition }, index, start, size_bytes: size } = *location;
    proto::BatchLocation { topic: Bytes::copy_from_slice(&topic.0), partition, index: index.0, start, size }
}

pub fn location_from_wire(wire: &proto::BatchLocation) -> Result<BatchLocation, Status> {
    let topic = wire.topic[..].try_into().map_err(|_| Status::invalid_argument("a topic id must have 16 bytes"))?;
    let partition = TopicPartition { topic: TopicId(topic), partition: wire.partition };
    Ok(BatchLocation { partition, index: LogIndex(wire.index), start: wire.start, size_bytes: wire.size })
}

pub fn batches_to_wire(page: Vec<(BatchLocation, Bytes)>) -> proto::Batches {
    let encode = |(location, data)| proto::Batch { location: Some(location_to_wire(&location)), data };
    proto::Batches { batches: page.into_iter().map(encode).collect() }
}

pub fn batches_from_wire(page: proto::Batches) -> Result<Vec<(BatchLocation, Bytes)>, Status> {
    let decode = |batch: proto::Batch| Ok((location_from_wire(&batch.location.unwrap_or_default())?, batch.data));
    page.batches.into_iter().map(decode).collect()
}
