//! The gRPC server for inter-node RPCs.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::Snapshot;
use openraft::raft::{AppendEntriesResponse, VoteRequest};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use duolog_types::{BrokerGroupId, LogIndex, NodeId};

use crate::cluster::{Shared, StartError};
use crate::model::identity::{Caller, verify_member};
use crate::model::type_config::{RaftVote, TypeConfig};
use crate::model::watermarks::Mark;
use crate::node::permissions::{self, Guarded};
use crate::raft::group::{ProposeError, RaftGroup};
use crate::storage::snapshot::{self, Scratch, SnapshotHandle};
use crate::transport::codec::{self, proto};
use crate::transport::{connector, tls};
use crate::util::blocking::blocking;
use crate::util::disk_space::DiskState;

/// Maximum bytes of in-flight appends per stream. Further requests wait in the connection.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// Largest request from a user certificate.
const USER_REQUEST_BYTES_MAX: usize = 64 << 10;
/// Maximum requests per connection that the client reset before this node accepted them.
const RESET_CALLS_MAX: usize = 10_000;
/// Largest HTTP/2 frame that peers may send. Each frame is a write of its own. With its header, a frame of the default
/// 16 KiB also needs a second TLS record for 9 bytes.
const FRAME_BYTES_MAX: u32 = 256 << 10;
/// HTTP/2 keepalive. A connection is closed if a ping is not acknowledged within the timeout.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The gRPC service of a node.
pub(crate) struct ClusterService(pub(crate) Arc<Shared>);

type AppendResult = Result<(AppendEntriesResponse<TypeConfig>, usize), Status>;

impl ClusterService {
    fn group(&self, id: u32) -> Result<Arc<RaftGroup>, Status> {
        self.0.group(BrokerGroupId(id)).ok_or_else(|| {
            Status::not_found(format!("this node has no broker group {id}; check broker_groups in node.toml"))
        })
    }

    /// Checks the caller's identity against the local membership.
    fn verify<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = self.0.identity.verify(request.metadata())?;
        let known = self.0.known_incarnation(caller.node_id);
        verify_member(&caller, known.as_deref())?;
        if known.is_none() && self.0.retired_nodes().contains(&caller.node_id) {
            let left = format!("node {} was removed from the cluster, and node ids cannot be reused", caller.node_id);
            return Err(Status::failed_precondition(left));
        }
        Ok(caller)
    }

    /// Rejects votes while the node may have lost acknowledged entries, or a lease from before its restart may be
    /// valid.
    fn may_vote(&self, group: &RaftGroup, request: &VoteRequest<TypeConfig>) -> Result<(), Status> {
        if self.0.pre_restart_lease_may_be_valid() {
            return Err(Status::unavailable(
                "this node has just started: a lease from before the restart may still be valid",
            ));
        }
        if group.guard.is_guarded(group.id()) && !self.0.guarded_may_grant(group.id(), request.last_log_id.as_ref()) {
            return Err(Status::unavailable("this node is guarded after a power loss and cannot vote yet"));
        }
        Ok(())
    }
}

/// Starts the gRPC server.
///
/// # Errors
/// The address cannot be bound.
pub(crate) async fn listen(shared: Arc<Shared>) -> Result<(), StartError> {
    let address = shared.options.grpc_listen;
    let incoming = match (&shared.hooks.net, &shared.options.tls) {
        (Some(net), _) => net.listen(address).await,
        (None, Some(own)) => tls::listen(address, own.acceptor.clone()).await,
        (None, None) => connector::listen_tcp(address).await,
    };
    let incoming = incoming.map_err(|source| StartError::Listen { address, source })?;
    let (tasks, has_tls) = (shared.tasks.clone(), shared.options.tls.is_some());
    let service = proto::cluster_server::ClusterServer::new(ClusterService(shared))
        .max_decoding_message_size(codec::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(codec::MESSAGE_BYTES_MAX);
    let server = tonic::transport::Server::builder()
        // Clients reset requests that time out. After a pause, a node finds more resets than HTTP/2 servers allow by
        // default. It would close the connections with all in-flight requests, and its peers would consider it dead
        // again.
        .http2_max_pending_accept_reset_streams(Some(RESET_CALLS_MAX))
        // A snapshot receiver sends nothing, so without pings it would wait forever for a sender that has vanished.
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(8 << 20)
        .initial_connection_window_size(8 << 20)
        .add_service(Guarded {
            for_users: service.clone().max_decoding_message_size(USER_REQUEST_BYTES_MAX),
            service,
            has_tls,
        })
        .serve_with_incoming(incoming);
    tasks.spawn("grpc-server", None, async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "inter-node gRPC server failed");
        }
    });
    Ok(())
}

/// Handles the requests of one append stream in order, and sends *received* marks as the log is written.
async fn follow(
    shared: Arc<Shared>,
    group: Arc<RaftGroup>,
    mut first: Option<proto::AppendRequest>,
    mut inbound: Streaming<proto::AppendRequest>,
    replies: mpsc::Sender<Result<proto::AppendReply, Status>>,
) {
    let send_marks = !shared.drop_received_marks;
    let mut pending: FuturesOrdered<Pin<Box<dyn Future<Output = AppendResult> + Send>>> = FuturesOrdered::new();
    let mut pending_bytes = 0_usize;
    let mut written = group.progress.written.clone();
    // A new stream begins with the current mark.
    written.mark_changed();
    loop {
        let reply = tokio::select! {
            biased;
            changed = written.changed(), if send_marks => {
                if changed.is_err() {
                    return;
                }
                let mark = *written.borrow_and_update();
                let Some(mark) = mark else { continue };
                Ok(proto::append_reply::Kind::Received(proto::LogId { term: mark.term, index: mark.index }))
            }
            Some(answer) = pending.next(), if !pending.is_empty() => answer.map(|(response, bytes)| {
                pending_bytes -= bytes;
                proto::append_reply::Kind::Answer(encode_response(&shared, &response))
            }),
            request = next_request(&mut first, &mut inbound), if pending_bytes < IN_FLIGHT_BYTES_MAX => match request {
                Ok(Some(request)) => {
                    let bytes: usize = request.entries.iter().map(|entry| entry.body.len()).sum();
                    pending_bytes += bytes;
                    match check_space_for(&shared, &request).and_then(|()| accept(&group, request, bytes)) {
                        Ok(answer) => {
                            pending.push_back(answer);
                            continue;
                        }
                        Err(status) => Err(status),
                    }
                }
                // The leader has closed the stream. Its entries may still be flushing.
                Ok(None) if pending.is_empty() => return,
                Ok(None) => {
                    while let Some(answer) = pending.next().await {
                        let reply = answer.map(|(response, _)| proto::AppendReply {
                            kind: Some(proto::append_reply::Kind::Answer(encode_response(&shared, &response))),
                        });
                        if replies.send(reply).await.is_err() {
                            return;
                        }
                    }
                    return;
                }
                Err(_) => return,
            },
        };
        let failed = reply.is_err();
        let reply = reply.map(|kind| proto::AppendReply { kind: Some(kind) });
        if replies.send(reply).await.is_err() || failed {
            return;
        }
    }
}

async fn next_request(
    first: &mut Option<proto::AppendRequest>,
    inbound: &mut Streaming<proto::AppendRequest>,
) -> Result<Option<proto::AppendRequest>, Status> {
    match first.take() {
        Some(request) => Ok(Some(request)),
        None => inbound.message().await,
    }
}

/// Rejects entries and snapshots before the disk is full. The leader retries, and the other replicas continue.
fn check_disk_space(shared: &Shared) -> Result<(), Status> {
    match shared.disk_space().state {
        DiskState::Exhausted => Err(Status::resource_exhausted("the disk of this node is full")),
        DiskState::ReadOnly | DiskState::Writable => Ok(()),
    }
}

fn encode_response(shared: &Shared, response: &AppendEntriesResponse<TypeConfig>) -> proto::AppendAnswer {
    proto::AppendAnswer { refuses_entries: check_disk_space(shared).is_err(), ..codec::response_to_wire(response) }
}

fn check_space_for(shared: &Shared, request: &proto::AppendRequest) -> Result<(), Status> {
    if request.entries.is_empty() { Ok(()) } else { check_disk_space(shared) }
}

/// Submits a request to Raft immediately, to preserve the order. The response follows the flush.
fn accept(
    group: &Arc<RaftGroup>,
    request: proto::AppendRequest,
    bytes: usize,
) -> Result<Pin<Box<dyn Future<Output = AppendResult> + Send>>, Status> {
    let request = codec::append_from_wire(request)?;
    let raft = group.raft.clone();
    let mut reply = Box::pin(async move {
        match raft.append_entries(request).await {
            Ok(response) => Ok((response, bytes)),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    });
    // The first poll puts the request into the core's queue.
    match reply.as_mut().now_or_never() {
        Some(done) => Ok(Box::pin(std::future::ready(done))),
        None => Ok(reply),
    }
}

/// Waits until the Raft core has processed all earlier messages. Returns whether it follows the leader of `vote`.
async fn processed_under(group: &RaftGroup, vote: RaftVote) -> bool {
    let (sender, receiver) = oneshot::channel();
    // The core flushes a vote before it handles the next message.
    let look = move |state: &openraft::RaftState<TypeConfig>| {
        // The receiver is dropped if Raft's own response came first.
        let _ = sender.send(*state.vote_ref() == vote);
    };
    group.raft.external_request(look).await.is_ok() && receiver.await.unwrap_or(false)
}

#[tonic::async_trait]
impl proto::cluster_server::Cluster for ClusterService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<proto::AppendReply, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.verify(&request)?;
        // Reject the whole stream, because a leader retries individually rejected requests without backoff.
        check_disk_space(&self.0)?;
        let shared = self.0.clone();
        let mut inbound = request.into_inner();
        let (replies, stream) = mpsc::channel(64);
        self.0.tasks.spawn("append-stream", None, async move {
            let Ok(Some(first)) = inbound.message().await else { return };
            match shared.group(BrokerGroupId(first.group)) {
                Some(group) => follow(shared.clone(), group, Some(first), inbound, replies).await,
                None => {
                    // The caller may have disconnected.
                    let _ = replies.send(Err(Status::not_found(format!("no broker group {}", first.group)))).await;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    /// Responds as soon as the core has processed the heartbeat, so that a slow disk does not look like a dead node.
    /// Rejections come from Raft.
    async fn heartbeat(&self, request: Request<proto::AppendRequest>) -> Result<Response<proto::AppendAnswer>, Status> {
        self.verify(&request)?;
        let request = request.into_inner();
        let group = self.group(request.group)?;
        let request = codec::append_from_wire(request)?;
        let vote = request.vote;
        let real = group.raft.append_entries(request);
        tokio::pin!(real);
        let early = async {
            if !processed_under(&group, vote).await {
                std::future::pending::<()>().await;
            }
        };
        let response = tokio::select! {
            biased;
            response = &mut real => response.map_err(|error| Status::unavailable(error.to_string()))?,
            () = early => AppendEntriesResponse::Success,
        };
        Ok(Response::new(encode_response(&self.0, &response)))
    }

    async fn vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        self.verify(&request)?;
        let group = self.group(request.get_ref().group)?;
        let request = codec::vote_request_from_wire(request.get_ref())?;
        self.may_vote(&group, &request)?;
        let response = group.raft.vote(request).await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(codec::vote_reply_to_wire(&response)))
    }

    async fn pre_vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        self.verify(&request)?;
        let group = self.group(request.get_ref().group)?;
        let request = codec::vote_request_from_wire(request.get_ref())?;
        self.may_vote(&group, &request)?;
        let response = group.raft.pre_vote(request).await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(codec::vote_reply_to_wire(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferRequest>,
    ) -> Result<Response<proto::TransferReply>, Status> {
        self.verify(&request)?;
        let group = self.group(request.get_ref().group)?;
        if group.guard.is_guarded(group.id()) {
            let rejection = "this node is guarded after a power loss and cannot stand for election".to_owned();
            return Ok(Response::new(proto::TransferReply { rejection }));
        }
        let request = codec::transfer_from_wire(request.get_ref())?;
        let outcome =
            group.raft.handle_transfer_leader(request).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let rejection = outcome.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(Response::new(proto::TransferReply { rejection }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotReply>, Status> {
        self.verify(&request)?;
        let mut stream = request.into_inner();
        let header = snapshot::receive_header(&mut stream).await?;
        let group = self.group(header.group)?;
        snapshot::check_first_index(&header, group.applied_next().0)?;
        let scratch = self.0.group_dir(group.id()).join("snapshot");
        let shared = self.0.clone();
        // Checked for every chunk, because the disk may fill up during a large transfer.
        let stream = stream.map(move |chunk| check_disk_space(&shared).and(chunk));
        let arrived = snapshot::receive(header, stream, &scratch, group.log()).await?;
        let snapshot = Snapshot { meta: arrived.meta, snapshot: SnapshotHandle::Received(Scratch(arrived.dir)) };
        let installed = group.raft.install_full_snapshot(arrived.vote, snapshot).await;
        let response = installed.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(proto::SnapshotReply { vote: Some(codec::vote_to_wire(&response.vote)) }))
    }

    type FetchStateStream = Pin<Box<dyn Stream<Item = Result<proto::SnapshotChunk, Status>> + Send>>;

    async fn fetch_state(
        &self,
        request: Request<proto::FetchStateRequest>,
    ) -> Result<Response<Self::FetchStateStream>, Status> {
        self.verify(&request)?;
        let proto::FetchStateRequest { group, entries_from, committed } = request.into_inner();
        let group = self.group(group)?;
        let vote = group.current_vote();
        let committed = committed.map(|id| Mark { term: id.term, index: id.index });
        let wanted = (entries_from, committed);
        let chunks = snapshot::serve(group.cell.clone(), group.sources.clone(), group.id().0, vote, wanted)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }

    async fn replica_status(
        &self,
        request: Request<proto::ReplicaStatusRequest>,
    ) -> Result<Response<proto::ReplicaStatusReply>, Status> {
        self.verify(&request)?;
        let proto::ReplicaStatusRequest { group, with_flush } = request.into_inner();
        let group = self.group(group)?;
        let flushes_slowly = with_flush && !group.flushes_in_time().await;
        Ok(Response::new(proto::ReplicaStatusReply { flushes_slowly, ..self.0.replica_status(&group) }))
    }

    async fn announce_stop(
        &self,
        request: Request<proto::StopNotice>,
    ) -> Result<Response<proto::StopNoticeReply>, Status> {
        let caller = self.verify(&request)?;
        self.0.stopping_peers.lock().insert(caller.node_id);
        Ok(Response::new(proto::StopNoticeReply {}))
    }

    async fn read_entry(
        &self,
        request: Request<proto::ReadEntryRequest>,
    ) -> Result<Response<proto::ReadEntryReply>, Status> {
        self.verify(&request)?;
        let proto::ReadEntryRequest { group, index } = request.into_inner();
        let group = self.group(group)?;
        let (log, is_applied) = (group.log().clone(), index < group.applied_next().0);
        let read = blocking(move || Ok(is_applied.then(|| log.read_any(LogIndex(index))))).await?;
        let deleted = matches!(read, Some(Ok(None)));
        let entry = read.and_then(Result::ok).flatten();
        Ok(Response::new(proto::ReadEntryReply { entry: entry.map(codec::log_entry_to_wire), deleted }))
    }

    async fn read_batches(
        &self,
        request: Request<proto::ReadBatchesRequest>,
    ) -> Result<Response<proto::ReadBatchesReply>, Status> {
        self.verify(&request)?;
        let proto::ReadBatchesRequest { group, locations } = request.into_inner();
        let group = self.group(group)?;
        let locations = locations.iter().map(codec::location_from_wire).collect::<Result<Vec<_>, _>>()?;
        let (log, applied_next) = (group.log().clone(), group.applied_next());
        let read = move || {
            let reads = log.read_batches(&locations).into_iter().zip(&locations);
            // An entry that is not applied here may never be committed.
            let applied = reads.map(|(read, location)| read.ok().flatten().filter(|_| location.index < applied_next));
            Ok(applied.map(|data| proto::BatchData { data }).collect())
        };
        Ok(Response::new(proto::ReadBatchesReply { batches: blocking(read).await? }))
    }

    async fn call(&self, request: Request<proto::CallRequest>) -> Result<Response<proto::CallReply>, Status> {
        self.verify(&request)?;
        let proto::CallRequest { group, payload } = request.into_inner();
        let payload = self.0.calls.serve(BrokerGroupId(group), payload).await;
        Ok(Response::new(proto::CallReply { payload: payload.ok_or_else(|| Status::unavailable("no response"))? }))
    }

    async fn call_node(&self, request: Request<proto::CallRequest>) -> Result<Response<proto::CallReply>, Status> {
        self.verify(&request)?;
        let payload = self.0.node_calls.serve(BrokerGroupId::SYSTEM, request.into_inner().payload).await;
        Ok(Response::new(proto::CallReply { payload: payload.ok_or_else(|| Status::unavailable("no response"))? }))
    }

    async fn propose(&self, request: Request<proto::ProposeRequest>) -> Result<Response<proto::ProposeReply>, Status> {
        self.verify(&request)?;
        let request = request.into_inner();
        let group = self.group(request.group)?;
        let flush = codec::flush_from_wire(request.flush);
        match group.propose_command(request.command, flush).await {
            Ok((index, response)) => {
                let json = serde_json::to_vec(&response).map_err(|error| Status::internal(error.to_string()))?;
                let kind = Some(proto::propose_reply::Kind::Response(json.into()));
                Ok(Response::new(proto::ProposeReply { kind, index: index.0 }))
            }
            Err(error @ ProposeError::NotLeader { .. }) => Ok(Response::new(proto::ProposeReply {
                kind: Some(proto::propose_reply::Kind::NotLeader(error.to_string())),
                index: 0,
            })),
            Err(ProposeError::Unknown(reason)) => Err(Status::unknown(reason)),
        }
    }

    async fn relay(&self, request: Request<proto::RelayRequest>) -> Result<Response<proto::RelayReply>, Status> {
        self.verify(&request)?;
        let delivered = self.0.relay_requests.pass(request.into_inner()).await;
        Ok(Response::new(proto::RelayReply { delivered }))
    }

    async fn probe(&self, request: Request<proto::ProbeRequest>) -> Result<Response<proto::ProbeReply>, Status> {
        // A node of another cluster is recorded too: probing it reveals whether this node has wrongly formed its own cluster.
        if let Some(announced) = request.into_inner().announced {
            let (shared, known) = (self.0.clone(), self.0.known_member(NodeId(announced.node_id)));
            // Checking the previous address can take longer than the caller waits.
            self.0.tasks.spawn(
                "announcement",
                None,
                async move { shared.dialer.learn(&announced, known.as_ref()).await },
            );
        }
        Ok(Response::new(self.0.probe_reply()))
    }

    async fn adopt(&self, request: Request<proto::AdoptRequest>) -> Result<Response<proto::AdoptReply>, Status> {
        let request = request.into_inner();
        let known = self.0.identity.get();
        let rejection = if request.cluster_name == known.cluster_name {
            self.0.identity.adopt(&request.cluster_id).err().unwrap_or_default()
        } else {
            format!("this node belongs to cluster {:?}, not to {:?}", known.cluster_name, request.cluster_name)
        };
        Ok(Response::new(proto::AdoptReply { rejection }))
    }

    async fn admin(&self, request: Request<proto::AdminRequest>) -> Result<Response<proto::AdminReply>, Status> {
        let session = permissions::session(request.extensions());
        let json = crate::admin::handle(&self.0, session, &request.get_ref().json).await?;
        Ok(Response::new(proto::AdminReply { json }))
    }
}
