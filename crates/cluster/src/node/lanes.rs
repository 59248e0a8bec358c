//! The follower's side of the lanes. A lane is accepted on the control runtime, and served on its group's shard.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::identity::Caller;
use duolog_raft::group::RaftGroup;
use duolog_raft::group::shards::Shards;
use duolog_raft::transport::append_lane::AppendLane;
use duolog_raft::transport::codec::proto::lane_response::Kind;
use duolog_raft::transport::codec::{self, proto};
use duolog_raft::transport::connector::{Connection, Incoming};
use duolog_raft::transport::dialer::CALLS_MAGIC;
use duolog_raft::transport::lane::{Event, Frame, Lane, MAGIC};
use duolog_raft::types::type_config::{AppendRequest, has_records};
use duolog_types::{BrokerGroupId, Term};
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::metadata::{AsciiMetadataKey, MetadataMap};

use super::checks::{check_disk_space, check_fence, find_replica, verify_caller};
use crate::control::Shared;

/// Maximum bytes of appends in flight per lane. Further requests wait in the connection.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// A connection is closed if it has not identified its protocol and its lane in this time.
const OPENING_TIMEOUT: Duration = Duration::from_secs(20);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Backoff after a failed accept, so that running out of file descriptors does not cause a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How often the sender of heartbeats is checked against the membership again.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);

/// Raft's response to a submitted request.
type PendingResponse<'a> = BoxFuture<'a, Result<proto::AppendReply, Status>>;

/// Why a lane ended.
enum End {
    Failed(io::Error),
    Rejected(Status),
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        Self::Rejected(status)
    }
}

/// Serves the lanes among the incoming connections, and returns the others: those for Raft's RPCs, and those for calls.
pub(super) fn divert(shared: Arc<Shared>, shards: Shards, mut incoming: Incoming) -> [Incoming; 2] {
    let (to_rpcs, rpcs) = mpsc::unbounded_channel();
    let (to_calls, calls) = mpsc::unbounded_channel();
    shared.tasks.clone().spawn("inter-node-listener", None, async move {
        while let Some(accepted) = incoming.next().await {
            match accepted {
                Ok(connection) => {
                    let opening = timeout(
                        OPENING_TIMEOUT,
                        open(shared.clone(), shards.clone(), connection, to_rpcs.clone(), to_calls.clone()),
                    );
                    shared.tasks.spawn("inter-node-connection", None, opening.map(drop));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept an inter-node connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    });
    [rpcs, calls].map(|connections| UnboundedReceiverStream::new(connections).map(Ok).boxed())
}

async fn open(
    shared: Arc<Shared>,
    shards: Shards,
    mut connection: Connection,
    to_rpcs: mpsc::UnboundedSender<Connection>,
    to_calls: mpsc::UnboundedSender<Connection>,
) -> io::Result<()> {
    let mut start = [0; MAGIC.len()];
    connection.read_exact(&mut start).await?;
    if start != MAGIC {
        let (server, mut unread) =
            if start == CALLS_MAGIC { (to_calls, Vec::new()) } else { (to_rpcs, start.to_vec()) };
        // The HTTP/2 server has no timeout until it has the whole preface.
        if HTTP2_PREFACE.starts_with(&unread) {
            let read_bytes = unread.len();
            unread.resize(HTTP2_PREFACE.len(), 0);
            connection.read_exact(&mut unread[read_bytes..]).await?;
        }
        connection.unread = unread;
        // The server stops only with the node.
        let _ = server.send(connection);
        return Ok(());
    }
    let (mut lane, hello) = Lane::accept(connection).await?;
    let mut identity = MetadataMap::new();
    for header in &hello.identity {
        if let (Ok(name), Ok(value)) = (header.name.parse::<AsciiMetadataKey>(), header.value.parse()) {
            identity.insert(name, value);
        }
    }
    let admit = || {
        let caller = verify_caller(&shared, &identity)?;
        hello
            .replica
            .map(|replica| find_replica(&shared, hello.group, replica))
            .transpose()
            .map(|group| (caller, group))
    };
    let id = BrokerGroupId(hello.group);
    let (caller, group) = match admit() {
        Ok(admitted) => admitted,
        Err(status) => {
            end(Some(lane), id.0, status.into()).await;
            return Ok(());
        }
    };
    // A lane for appends ends with its replica. A lane for heartbeats belongs to none.
    let tasks = group.as_ref().map_or(&shared.tasks, |group| group.tasks()).clone();
    let shard = shards.of(id);
    let lane_threads = shard.lane_threads.clone();
    let serve = async move {
        let reason = match (lane.admit(), group) {
            (Err(error), _) => error.into(),
            (Ok(()), None) => {
                let mut terms = BTreeMap::new();
                let reason = serve_heartbeats(&shared, &identity, &mut lane, &mut terms).await.unwrap_err();
                for (id, term) in terms {
                    shared.group(id).inspect(|group| group.suspect_leader(term));
                }
                reason
            }
            (Ok(()), Some(group)) => {
                let mut lane = AppendLane::new(lane, lane_threads);
                let reason = serve_appends(&shared, &caller, &group, &mut lane).await.unwrap_err();
                drop(group);
                return end(lane.into_lane().await, id.0, reason).await;
            }
        };
        end(Some(lane), id.0, reason).await;
    };
    let _on_shard = shard.runtime.enter();
    tasks.spawn_busy("lane", id, serve.boxed());
    Ok(())
}

async fn end(lane: Option<Lane>, broker_group: u32, reason: End) {
    match reason {
        End::Failed(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(broker_group, %error, "closed a connection from the leader after corrupt data; the leader sends it again");
        }
        End::Failed(error) => tracing::debug!(%error, "a lane has ended"),
        End::Rejected(status) => {
            let Some(mut lane) = lane else { return };
            lane.queue(frame(Kind::Rejection(status.message().to_owned())));
            lane.close().await;
        }
    }
}

fn frame(kind: Kind) -> Frame {
    Frame::new(&proto::LaneResponse { kind: Some(kind) }, Vec::new())
}

/// Handles appends in order, and sends *received* marks as the log is written.
async fn serve_appends(
    shared: &Shared,
    caller: &Caller,
    group: &RaftGroup,
    lane: &mut AppendLane<proto::LaneRequest>,
) -> Result<Infallible, End> {
    // `FuturesOrdered` would wake this task once more for each request.
    let mut in_flight: VecDeque<(PendingResponse<'_>, usize)> = VecDeque::new();
    let mut in_flight_bytes = 0;
    let mut written = group.progress.written.clone();
    // A new lane begins with the current mark.
    written.mark_changed();
    loop {
        let oldest = OptionFuture::from(in_flight.front_mut().map(|(response, _)| response));
        tokio::select! {
            biased;
            changed = written.changed(), if !shared.options.drop_received_marks => {
                changed.map_err(|_| Status::unavailable("the log was closed"))?;
                let mark = *written.borrow_and_update();
                if let Some(mark) = mark {
                    lane.queue(frame(Kind::Received(proto::LogId { term: mark.term, index: mark.index })));
                }
            }
            Some(response) = oldest => {
                in_flight_bytes -= in_flight.pop_front().expect("the oldest request has responded").1;
                let has_readers = group.has_readers();
                lane.queue(frame(Kind::Reply(proto::AppendReply { has_readers, ..response? })));
            }
            event = lane.next(in_flight_bytes < IN_FLIGHT_BYTES_MAX) => {
                let Event::Frame(proto::LaneRequest { append: Some(request), .. }, bodies) = event? else { continue };
                // The lane of a paused leader may be older than the fence.
                check_fence(shared, caller)?;
                let bytes = bodies.len();
                let request = codec::append_from_wire(request, bodies)?;
                if request.entries.iter().any(has_records) {
                    check_disk_space(shared, bytes)?;
                }
                in_flight_bytes += bytes;
                in_flight.push_back((group.append(request), bytes));
            }
        }
    }
}

/// Handles the heartbeats of any broker group. A group whose replica is busy or missing affects no other. `terms` collects
/// the last term of each group on this lane.
async fn serve_heartbeats(
    shared: &Shared,
    identity: &MetadataMap,
    lane: &mut Lane,
    terms: &mut BTreeMap<BrokerGroupId, Term>,
) -> Result<Infallible, End> {
    let mut in_flight = FuturesUnordered::new();
    let mut verified_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(reply) = in_flight.next() => {
                lane.queue(frame(Kind::Reply(reply)));
                // Let the other groups respond, so that one write carries all responses.
                if !in_flight.is_empty() {
                    tokio::task::yield_now().await;
                }
            }
            event = lane.next(true) => {
                let Event::Frame(proto::LaneRequest { append, renewals }, bodies) = event? else { continue };
                if verified_at.elapsed() >= VERIFY_INTERVAL {
                    verify_caller(shared, identity)?;
                    verified_at = Instant::now();
                }
                if !renewals.is_empty() {
                    lane.queue(frame(Kind::Renewed(renew(shared, &renewals))));
                }
                let Some(request) = append else { continue };
                let id = request.id;
                let group = find_replica(shared, request.group, request.replica);
                let in_sync = request.in_sync_replicas.iter().copied().collect();
                let request = codec::append_from_wire(request, bodies)?;
                let rejected = move |status: Status| {
                    proto::AppendReply { id, rejection: Some(status.message().to_owned()), ..Default::default() }
                };
                match group {
                    Ok(group) => {
                        terms.insert(group.id(), Term(request.vote.leader_id.term));
                        group.in_sync.learn(request.vote.leader_id.term, in_sync, Instant::now());
                        in_flight.push(heartbeat(shared, group, id, request).unwrap_or_else(rejected));
                    }
                    Err(status) => lane.queue(frame(Kind::Reply(rejected(status)))),
                }
            }
        }
    }
}

fn renew(shared: &Shared, renewals: &[proto::Renewal]) -> proto::RenewalReply {
    let now = Instant::now();
    let accepts = |renewal: &proto::Renewal| {
        find_replica(shared, renewal.group, renewal.replica)
            .is_ok_and(|group| group.accept_renewal(Term(renewal.term), now))
    };
    proto::RenewalReply { accepted: renewals.iter().map(accepts).collect(), is_full: shared.disk_monitor.is_full() }
}

async fn heartbeat(
    shared: &Shared,
    group: Arc<RaftGroup>,
    id: u64,
    request: AppendRequest,
) -> Result<proto::AppendReply, Status> {
    let reply = group.heartbeat(request).await?;
    let written = group.progress.written.borrow().filter(|_| !shared.options.drop_received_marks);
    let received = written.map(|mark| proto::LogId { term: mark.term, index: mark.index });
    Ok(proto::AppendReply { id, received, ..reply })
}
