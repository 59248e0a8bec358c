//! openraft's network to one member of a broker group.
//!
//! Appends and heartbeats use separate lanes, so that a full append lane delays no heartbeat. Elections and snapshots
//! use gRPC.
//!
//! openraft cancels no request, so each needs a limit here.

mod appends;
pub(crate) mod checksums;
mod coalescer;
pub(crate) mod heartbeats;
mod incoming;
pub(crate) mod renewals;

use std::future::Future;
use std::io;
use std::sync::Arc;

use duolog_node::Tasks;
use duolog_node::clock::{ClusterClock, monotonic_us};
use duolog_node::disk_space::DiskMonitor;
use duolog_node::identity::Identity;
use duolog_types::NodeId;
use duolog_types::topology::ReplicaId;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Status};

use self::appends::{LeaderLane, Session};
use self::checksums::EntryChecksums;
use self::heartbeats::{HeartbeatLane, HeartbeatLanes};
use self::renewals::{Renewals, Settled};
use crate::group::Leadership;
use crate::group::followers::in_sync::InSyncTracker;
use crate::group::followers::lease::{Lease, Support};
use crate::group::followers::received_marks::ReceivedMarks;
use crate::storage::copy::BatchSources;
use crate::storage::log_store::ProgressObserver;
use crate::storage::snapshot::{self, Snapshot, SnapshotHandle, SnapshotSource};
use crate::storage::transfers::{Pacer, Transfers};
use crate::transport::append_lane::LaneThreads;
use crate::transport::client::Client;
use crate::transport::codec::{self, proto};
use crate::transport::dialer::{Address, Dialer};
use crate::transport::lane::Lane;
use crate::types::raft_times::RaftTimes;
use crate::types::type_config::{
    AppendRequest, AppendResult, Member, RaftLogId, RaftVote, TypeConfig, entry_bytes, has_records,
};
use crate::types::watermarks::Mark;

type BoxFuture<'a, T> = futures_util::future::BoxFuture<'a, T>;

/// An append or a heartbeat in flight.
struct Sent {
    prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
    term: u64,
    /// Taken before sending, so that a process pause cannot extend the lease.
    at: Instant,
}

impl Sent {
    fn now(request: &AppendRequest) -> Self {
        Self {
            prev: request.prev_log_id,
            last: last_of(request),
            term: request.vote.leader_id.term,
            at: Instant::now(),
        }
    }
}

fn last_of(request: &AppendRequest) -> Option<RaftLogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// State shared by all connections of a broker group.
pub(crate) struct GroupNetwork {
    pub(crate) group: u32,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) marks: Arc<ReceivedMarks>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) in_sync: Arc<InSyncTracker>,
    pub(crate) renewals: Arc<Renewals>,
    pub(crate) times: RaftTimes,
    pub(crate) checksums: EntryChecksums,
    pub(crate) log_observer: Arc<ProgressObserver>,
    pub(crate) snapshots: Arc<dyn SnapshotSource>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) sources: BatchSources,
    pub(crate) disk_monitor: Arc<DiskMonitor>,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) heartbeat_lanes: Arc<HeartbeatLanes>,
    pub(crate) lane_threads: Option<LaneThreads>,
    /// Those of the node, because a heartbeat lane outlives the replica that opened it.
    pub(crate) tasks: Tasks,
    /// The requested purge index. openraft defers a purge while it replicates from that range, so a stalled or slow
    /// follower is switched to a snapshot.
    pub(crate) purging: watch::Sender<u64>,
}

impl GroupNetwork {
    /// Fails if the request has records that the full disk of `node` is spared.
    fn check_disk_space(
        &self,
        node: u64,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), RPCError<TypeConfig>> {
        if request.entries.iter().any(has_records) && self.lease.withholds_records(node) {
            return Err(unreachable(format!("the disk of node {} is full", ReplicaId(node).node())));
        }
        Ok(())
    }

    /// Decodes a response from `node`. Any response without a higher vote confirms the leader.
    fn decode_response(
        &self,
        node: u64,
        reply: &proto::AppendReply,
        sent: &Sent,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        let &Sent { prev, last, term, at: sent_at } = sent;
        let response = codec::response_from_wire(reply, prev, last).map_err(|status| rpc_error(&status))?;
        assert!(sent_at <= Instant::now(), "the lease of term {term} would start in the future, at {sent_at:?}");
        let support = if reply.is_full { Support::Follows } else { Support::TakesEntries };
        // The lease must not outlast the promise of a follower with shorter timeouts.
        let shortfall = self.times.lease().saturating_sub(RaftTimes::lease_within(reply.rejects_votes_ms));
        let Some(lease_start) = sent_at.checked_sub(shortfall) else { return Ok(response) };
        match response {
            Ok(_) | Err(AppendError::Conflict { .. }) => self.lease.confirmed(term, node, lease_start, support),
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(response)
    }
}

/// Creates connections to members.
#[derive(Clone)]
pub(crate) struct PeerFactory(pub(crate) Arc<GroupNetwork>);

/// The connection to one member, either for heartbeats or for everything else.
pub(crate) struct Peer {
    shared: Arc<GroupNetwork>,
    target: u64,
    member: Member,
    is_for_heartbeats: bool,
    heartbeat_lane: Option<HeartbeatLane>,
    /// [`Renewals::wake_count`] at the last heartbeat.
    wake_count: u64,
    /// An append lane without requests in flight, kept for the next session.
    idle_lane: Option<(Address, LeaderLane)>,
}

impl PeerFactory {
    fn peer(&self, target: u64, member: &Member, is_for_heartbeats: bool) -> Peer {
        let shared = self.0.clone();
        let member = member.clone();
        let wake_count = shared.renewals.wake_count();
        Peer { shared, target, member, is_for_heartbeats, heartbeat_lane: None, wake_count, idle_lane: None }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Arc<Member>) -> Peer {
        self.peer(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Arc<Member>) -> Peer {
        self.peer(target, node, true)
    }
}

/// Returns the request when the throttle allows it.
async fn paced(pacer: Pacer, request: AppendEntriesRequest<TypeConfig>) -> AppendEntriesRequest<TypeConfig> {
    let parts = request.entries.iter().map(|entry| (entry.log_id.index, entry_bytes(entry))).collect();
    pacer.wait(parts).await;
    request
}

/// Waits for the response to an election RPC, within openraft's limit for it.
async fn response_within<T>(
    option: &RPCOption,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RPCError<TypeConfig>> {
    let response = timeout(option.hard_ttl(), call).await.map_err(unreachable)?;
    response.map(tonic::Response::into_inner).map_err(|status| rpc_error(&status))
}

fn rpc_error(status: &Status) -> RPCError<TypeConfig> {
    unreachable(status.message())
}

/// openraft backs off after this kind of error.
fn unreachable(reason: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

impl Peer {
    fn node(&self) -> NodeId {
        ReplicaId(self.target).node()
    }

    /// The address that the member has announced last.
    fn address(&self) -> Address {
        self.shared.dialer.address(self.node(), &self.member)
    }

    /// openraft creates a peer for each vote request. A new connection for each would not fit the election timeout on a slow
    /// link or machine, so they use the node's shared connection.
    fn election_client(&self) -> Client {
        self.shared.dialer.connect(self.node(), &self.member)
    }

    fn sign<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.shared.identity.sign(&mut request, self.node(), &self.member.incarnation);
        request
    }

    /// Votes carry clocks, so a leader has compared its clock with a quorum before it stamps anything.
    fn decode_vote(
        &self,
        reply: &proto::VoteReply,
        sent_at_us: i64,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(clocks) = reply.clocks {
            self.shared.clock.observe(self.node(), sent_at_us, codec::clocks_from_wire(clocks));
        }
        codec::vote_reply_from_wire(reply).map_err(|status| rpc_error(&status))
    }

    /// Whether this heartbeat only wakes the core, and the follower has recently confirmed the leader.
    fn take_local_response(&mut self) -> bool {
        let wake_count = self.shared.renewals.wake_count();
        std::mem::replace(&mut self.wake_count, wake_count) != wake_count
            && self.shared.lease.confirmed_at(self.target).is_some_and(|at| at.elapsed() < self.shared.times.lease())
    }

    fn open_lane(&self, address: Address) -> impl Future<Output = io::Result<Lane>> + use<> {
        let dialer = self.shared.dialer.clone();
        let signed = self.sign(());
        let group = self.shared.group;
        let replica = (!self.is_for_heartbeats).then_some(self.target);
        let limit = 2 * self.shared.times.query_timeout();
        async move { dialer.open_lane(address, &signed, group, replica, limit).await }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotHandle;

    /// Sends a heartbeat.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        self.shared.renewals.unsettle(self.target);
        // A new lane would be rejected, but the shard's lane may be older than the fence.
        if self.shared.identity.is_fenced(&self.member.incarnation) {
            return Err(unreachable(format!("node {} was declared lost", self.node())));
        }
        if self.take_local_response() {
            return Ok(Ok(rpc.prev_log_id));
        }
        let target = (self.node(), self.member.incarnation.clone(), self.address());
        let lane = self.shared.heartbeat_lanes.get(&self.shared.tasks, target, |address| self.open_lane(address));
        let sent = Sent::now(&rpc);
        let term = sent.term;
        let log_next = rpc.prev_log_id.map_or(0, |id| id.index + 1);
        let settled = Settled { lane: lane.downgrade(), term, log_next, has_accepted: true };
        // The lane stays open while a peer holds it.
        let response =
            self.heartbeat_lane.insert(lane).send(self.shared.group, self.target, self.shared.in_sync.clone(), rpc);
        let response = timeout(option.hard_ttl(), response).await.map_err(unreachable)?;
        let response = response.inspect_err(|_| self.shared.in_sync.disconnected(self.target)).map_err(unreachable)?;
        self.shared.lease.note_round_trip(self.target, sent.at.elapsed());
        if let Some(id) = response.received.filter(|id| id.term == term) {
            self.shared.marks.update(self.target, Mark { term, index: id.index });
        }
        // A follower with shorter timeouts promises less than a renewal assumes.
        let promises_enough = response.rejects_votes_ms >= self.shared.times.promise_ms();
        if response.is_renewable && promises_enough && response.applied_next == log_next {
            self.shared.renewals.settle(self.target, settled);
        }
        self.shared.decode_response(self.target, &response, &sent)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RPCError<TypeConfig>>>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let purging = self.shared.purging.subscribe();
            let mut input = match self.shared.transfers.pacer(self.target) {
                None => input.left_stream(),
                Some(pacer) => input.then(move |request| paced(pacer.clone(), request)).boxed().right_stream(),
            };
            // openraft backs off inside the request stream, so do not connect before the first request.
            let Some(first) = input.next().await else { return Ok(futures_util::stream::empty().boxed()) };
            self.shared.check_disk_space(self.target, &first)?;
            if self.idle_lane.is_none() {
                self.shared.checksums.clear();
            }
            let address = self.address();
            let lane = match self.idle_lane.take().filter(|(known, _)| *known == address) {
                Some((_, lane)) => lane,
                None => {
                    let lane = self.open_lane(address.clone()).await.map_err(unreachable)?;
                    LeaderLane::new(lane, self.shared.lane_threads.clone())
                }
            };
            let term = first.vote.leader_id.term;
            let mut leadership = self.shared.leadership.clone();
            // A follower with a hung disk would otherwise keep the session, and with it this replica's files.
            let term_ended = async move { drop(leadership.wait_for(|known| known.term.0 > term).await) };
            let session = Box::new(Session::new(self.shared.clone(), self.target, lane, purging, first, input));
            let responses = futures_util::stream::unfold(Some((session, self, address)), |state| async move {
                let (mut session, peer, address) = state?;
                let response = session.next().await;
                if session.has_ended() {
                    peer.idle_lane = session.into_idle_lane().map(|lane| (address, lane));
                    return Some((response?, None));
                }
                Some((response?, Some((session, peer, address))))
            });
            Ok(responses.take_until(term_ended).boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = self.sign(codec::vote_request_to_wire(self.shared.group, self.target, &rpc));
        let sent_at_us = monotonic_us();
        let reply = response_within(&option, self.election_client().vote(request)).await?;
        self.decode_vote(&reply, sent_at_us)
    }

    /// Fails if the peer is unreachable. openraft's default would grant the vote.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = self.sign(codec::vote_request_to_wire(self.shared.group, self.target, &rpc));
        let sent_at_us = monotonic_us();
        let reply = response_within(&option, self.election_client().pre_vote(request)).await?;
        self.decode_vote(&reply, sent_at_us)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.shared.transfers.begin_snapshot(self.target, snapshot.meta.last_log_id.map_or(0, |id| id.index));
        let dialer = self.shared.dialer.clone();
        let transfer = snapshot::Transfer {
            client: {
                let _runtime = dialer.runtime.enter();
                dialer.open(self.address())
            },
            group: self.shared.group,
            vote,
            identity: self.shared.identity.clone(),
            target: ReplicaId(self.target),
            target_incarnation: self.member.incarnation.clone(),
            source: self.shared.snapshots.clone(),
            sources: self.shared.sources.clone(),
            disk_monitor: self.shared.disk_monitor.clone(),
            pacer: self.shared.transfers.pacer(self.target),
        };
        // A transfer takes much CPU, which the shard cannot spare.
        let sending = AbortOnDropHandle::new(dialer.runtime.spawn(snapshot::send(transfer)));
        let sent = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = sending => sent.unwrap_or_else(|error| Err(error.into())),
        };
        sent.map(SnapshotResponse::new).map_err(|error| StreamingError::Unreachable(Unreachable::from_string(error)))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        // openraft also starts a transfer by itself, when the leader is no longer a member.
        self.shared.lease.begin_transfer(req.from_leader().leader_id.term);
        let request = self.sign(codec::transfer_to_wire(self.shared.group, self.target, &req));
        let reply = response_within(&option, self.election_client().transfer_leader(request)).await?;
        match reply.rejection {
            rejected if rejected.is_empty() => Ok(Ok(())),
            rejected => Err(unreachable(rejected)),
        }
    }
}
