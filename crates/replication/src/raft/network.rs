//! openraft's network to one member of a broker group, over tonic.
//!
//! Replication, heartbeats and snapshots use connections of their own, so that a full append stream delays no heartbeat.
//! AppendEntries are pipelined on one stream per session; *received* marks come back on the same stream.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryFutureExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Snapshot};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status};

use duolog_types::NodeId;

use crate::model::identity::Identity;
use crate::model::lease::{Lease, Support};
use crate::model::received_marks::ReceivedMarks;
use crate::model::type_config::{Member, RaftLogId, RaftVote, TypeConfig, term_of};
use crate::model::watermarks::Mark;
use crate::storage::copy::BatchSources;
use crate::storage::snapshot::{self, SnapshotHandle, SnapshotSource};
use crate::transport::client::Client;
use crate::transport::codec::{self, proto};
use crate::transport::dialer::{Address, Dialer};

/// Requests queued between openraft's request stream and the connection. Each holds up to 1 MiB.
const QUEUED_REQUESTS_MAX: usize = 4;
/// Timeout for stream setup and control RPCs.
const CONTROL_TIMEOUT: Duration = Duration::from_millis(1_000);

type BoxFuture<'a, T> = futures_util::future::BoxFuture<'a, T>;

/// State shared by all connections of a broker group.
pub(crate) struct GroupNetwork {
    pub(crate) group: u32,
    pub(crate) identity: Arc<Identity>,
    pub(crate) marks: Arc<ReceivedMarks>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) snapshots: Arc<dyn SnapshotSource>,
    pub(crate) sources: BatchSources,
    pub(crate) dialer: Arc<Dialer>,
    /// The requested purge index. openraft defers a purge while it replicates from that range, so a stalled or slow
    /// follower is switched to a snapshot.
    pub(crate) purging: watch::Sender<u64>,
}

impl GroupNetwork {
    /// Decodes a response from `node`. Any response without a higher vote confirms the leader of `term`.
    fn decode_response(
        &self,
        node: u64,
        reply: &proto::AppendAnswer,
        term: u64,
        sent_at: Instant,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = codec::response_from_wire(reply).map_err(|status| rpc_error(&status))?;
        let support = if reply.refuses_entries { Support::Follows } else { Support::TakesEntries };
        match response {
            AppendEntriesResponse::Success
            | AppendEntriesResponse::PartialSuccess(_)
            | AppendEntriesResponse::Conflict => self.lease.confirmed(term, node, sent_at, support),
            AppendEntriesResponse::HigherVote(_) => {}
        }
        Ok(response)
    }
}

/// Creates connections to members.
#[derive(Clone)]
pub(crate) struct PeerFactory(pub(crate) Arc<GroupNetwork>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Append,
    Heartbeat,
    Snapshot,
}

/// A connection to one member for one purpose.
pub(crate) struct Peer {
    shared: Arc<GroupNetwork>,
    target: u64,
    member: Member,
    purpose: Purpose,
    client: Option<(Address, Client)>,
}

impl PeerFactory {
    fn peer(&self, target: u64, member: &Member, purpose: Purpose) -> Peer {
        Peer { shared: self.0.clone(), target, member: member.clone(), purpose, client: None }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Member) -> Peer {
        self.peer(target, node, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Peer {
        self.peer(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> Peer {
        self.peer(target, node, Purpose::Snapshot)
    }
}

fn rpc_error(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(status.message()))
}

impl Peer {
    /// Replaces the connection when the member has announced another address.
    fn client(&mut self) -> Client {
        let dialer = &self.shared.dialer;
        let address = dialer.address(NodeId(self.target), &self.member);
        self.client.take_if(|(known, _)| *known != address);
        self.client.get_or_insert_with(|| (address.clone(), dialer.open(address))).1.clone()
    }

    /// openraft creates a peer for each vote request. A new connection for each would not fit the election timeout on a slow
    /// link or machine, so they use the node's shared connection.
    fn election_client(&self) -> Client {
        self.shared.dialer.connect(NodeId(self.target), &self.member)
    }

    /// After an identity mismatch the host name is resolved again, because another node may have taken the IP address.
    fn failed(&mut self, status: &Status) -> RPCError<TypeConfig> {
        self.client.take_if(|_| status.code() == Code::FailedPrecondition);
        rpc_error(status)
    }

    fn sign<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.shared.identity.sign(&mut request, NodeId(self.target), &self.member.incarnation);
        request
    }

    fn timed<T>(&self, message: T, timeout: Duration) -> Request<T> {
        let mut request = self.sign(message);
        request.set_timeout(timeout);
        request
    }
}

/// Aborts the sender task with its response stream. The task holds a lock that the next session needs.
struct AbortOnDrop(tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An in-flight request.
struct Sent {
    prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
    term: u64,
    /// Taken before sending, so that a process pause cannot extend the lease.
    at: Instant,
}

/// In-flight requests in send order, which is also the response order.
type InFlight = Arc<Mutex<VecDeque<Sent>>>;

struct Session {
    frames: tonic::Streaming<proto::AppendReply>,
    in_flight: InFlight,
    shared: Arc<GroupNetwork>,
    target: u64,
    /// The last index that the follower acknowledged.
    acknowledged: u64,
    purging: watch::Receiver<u64>,
    ended: bool,
    _sender: AbortOnDrop,
}

/// Resolves when a purge past the follower's log is requested. Ignores earlier requests, which may have completed.
async fn left_behind(purging: &mut watch::Receiver<u64>, acknowledged: u64) {
    while purging.changed().await.is_ok() {
        if *purging.borrow_and_update() > acknowledged {
            return;
        }
    }
    std::future::pending::<()>().await;
}

impl Session {
    /// Returns the next response, and records any *received* marks before it.
    async fn next(&mut self) -> Option<Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>> {
        if self.ended {
            return None;
        }
        loop {
            let reply = tokio::select! {
                reply = self.frames.message() => reply,
                () = left_behind(&mut self.purging, self.acknowledged) => {
                    let reason = format!("node {} is behind the purge mark and needs a snapshot", self.target);
                    Err(Status::aborted(reason))
                }
            };
            let reply = match reply {
                Ok(Some(reply)) => reply,
                Ok(None) => return None,
                Err(status) => {
                    self.ended = true;
                    return Some(Err(RPCError::Network(NetworkError::from_string(status.message()))));
                }
            };
            match reply.kind {
                Some(proto::append_reply::Kind::Received(id)) => {
                    self.shared.marks.update(self.target, Mark { term: id.term, index: id.index });
                }
                Some(proto::append_reply::Kind::Answer(response)) => return Some(self.on_response(&response)),
                None => {}
            }
        }
    }

    fn on_response(
        &mut self,
        reply: &proto::AppendAnswer,
    ) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let Some(Sent { prev, last, term, at }) = self.in_flight.lock().pop_front() else {
            self.ended = true;
            return Err(RPCError::Network(NetworkError::from_string("response without a matching request")));
        };
        let response = self.shared.decode_response(self.target, reply, term, at)?;
        let partial = matches!(response, AppendEntriesResponse::PartialSuccess(_));
        let result = response.into_stream_result(prev, last);
        if let Ok(Some(flushed)) = &result {
            self.shared.marks.update(self.target, Mark { term: term_of(flushed), index: flushed.index });
            self.acknowledged = self.acknowledged.max(flushed.index);
        }
        self.ended = partial || result.is_err();
        Ok(result)
    }
}

async fn send_requests<S>(group: u32, mut input: S, sender: mpsc::Sender<proto::AppendRequest>, in_flight: InFlight)
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    while let Some(request) = input.next().await {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        in_flight.lock().push_back(Sent {
            prev: request.prev_log_id,
            last,
            term: request.vote.leader_id.term,
            at: Instant::now(),
        });
        if sender.send(codec::append_to_wire(group, &request)).await.is_err() {
            return;
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotHandle;

    /// Unary AppendEntries, used only for heartbeats.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = self.timed(codec::append_to_wire(self.shared.group, &rpc), option.hard_ttl());
        let sent_at = Instant::now();
        let response = self.client().heartbeat(request).await.map_err(|status| self.failed(&status))?;
        self.shared.decode_response(self.target, response.get_ref(), rpc.vote.leader_id.term, sent_at)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == Purpose::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let purging = self.shared.purging.subscribe();
            // openraft backs off inside the request stream, so do not connect before the first request.
            let Some(first) = input.next().await else { return Ok(futures_util::stream::empty().boxed()) };
            let acknowledged = first.prev_log_id.map_or(0, |id| id.index);
            let input = futures_util::stream::iter([first]).chain(input);
            let mut client = self.client();
            let in_flight = InFlight::default();
            let (sender, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
            let sending = tokio::spawn(send_requests(self.shared.group, input, sender, in_flight.clone()));
            let sending = AbortOnDrop(sending);
            let request = self.sign(ReceiverStream::new(receiver));
            let response = tokio::time::timeout(CONTROL_TIMEOUT, client.append(request))
                .await
                .map_err(|_| RPCError::Unreachable(Unreachable::from_string("timed out opening an append stream")))?
                .map_err(|status| self.failed(&status))?;
            let session = Session {
                frames: response.into_inner(),
                in_flight,
                shared: self.shared.clone(),
                target: self.target,
                acknowledged,
                purging,
                ended: false,
                _sender: sending,
            };
            let stream = futures_util::stream::unfold(session, |mut session| async move {
                let item = session.next().await?;
                Some((item, session))
            });
            Ok(stream.boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = self.timed(codec::vote_request_to_wire(self.shared.group, &rpc), CONTROL_TIMEOUT);
        let reply = self.election_client().vote(request).await.map_err(|status| self.failed(&status))?;
        codec::vote_reply_from_wire(reply.get_ref()).map_err(|status| rpc_error(&status))
    }

    /// Fails if the peer is unreachable. openraft's default would grant the vote.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = self.timed(codec::vote_request_to_wire(self.shared.group, &rpc), CONTROL_TIMEOUT);
        let reply = self.election_client().pre_vote(request).await.map_err(|status| self.failed(&status))?;
        codec::vote_reply_from_wire(reply.get_ref()).map_err(|status| rpc_error(&status))
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        _: Snapshot<crate::model::type_config::CommittedLeaderId, u64, Member, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        // A transfer is rare, so each resolves the host name again.
        self.client = None;
        let client = self.client();
        let sending = snapshot::send(snapshot::Transfer {
            client,
            group: self.shared.group,
            vote,
            identity: self.shared.identity.clone(),
            target: NodeId(self.target),
            target_incarnation: self.member.incarnation.clone(),
            source: self.shared.snapshots.clone(),
            sources: self.shared.sources.clone(),
        })
        .map_err(|error| StreamingError::Unreachable(Unreachable::from_string(error)));
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent.map(SnapshotResponse::new),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = self.timed(codec::transfer_to_wire(self.shared.group, &req), CONTROL_TIMEOUT);
        let reply = self.election_client().transfer_leader(request).await.map_err(|status| self.failed(&status))?;
        match reply.into_inner().rejection {
            rejected if rejected.is_empty() => Ok(Ok(())),
            rejected => Err(RPCError::Unreachable(Unreachable::from_string(rejected))),
        }
    }
}
