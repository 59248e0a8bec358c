//! The gRPC server for inter-node RPCs.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::Activity;
use duolog_node::blocking;
use duolog_node::identity::Caller;
use duolog_raft::group::RaftGroup;
use duolog_raft::group::election::VoteKind;
use duolog_raft::group::proposals::ProposeError;
use duolog_raft::group::shards::Shards;
use duolog_raft::storage::kept_files::KeptFiles;
use duolog_raft::storage::snapshot::{self, SnapshotSource};
use duolog_raft::transport::codec::{self, proto};
use duolog_raft::transport::connector::{self, Incoming};
use duolog_raft::transport::hooks::Hooks;
use duolog_raft::transport::tls;
use duolog_types::{LogIndex, NodeId};
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::backup;
use crate::control::Shared;
use crate::control::membership::{admission, rollback};
use crate::control::peers::stop_notice;
use crate::node::{checks, lanes};
use crate::options::StartError;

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

impl ClusterService {
    fn group(&self, id: u32) -> Result<Arc<RaftGroup>, Status> {
        checks::find_group(&self.0, id)
    }

    fn verify<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        checks::verify_caller(&self.0, request.metadata())
    }

    async fn serve_vote(
        &self,
        kind: VoteKind,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteReply>, Status> {
        self.verify(&request)?;
        let group = checks::find_replica(&self.0, request.get_ref().group, request.get_ref().replica)?;
        group.vote(kind, request.get_ref()).await.map(Response::new)
    }
}

/// Starts the gRPC server, and accepts lanes on its port. Returns the connections that carry calls.
///
/// # Errors
/// The address cannot be bound.
pub(crate) async fn listen(shared: Arc<Shared>, hooks: &Hooks, shards: Shards) -> Result<Incoming, StartError> {
    let address = shared.options.grpc_listen;
    let listener = hooks.network.listen(address).await.map_err(|source| StartError::Listen { address, source })?;
    let incoming = match &shared.options.tls {
        Some(own) => tls::accept(listener, own.acceptor.clone()),
        None => connector::accept(listener),
    };
    let [rpcs, calls] = lanes::divert(shared.clone(), shards, incoming);
    shared.tasks.spawn("grpc-server", None, serve(shared.clone(), rpcs));
    Ok(calls)
}

/// Spawns the server for the connections that carry calls on the current runtime.
pub(crate) fn spawn_call_server(shared: &Arc<Shared>, incoming: Incoming) {
    /// Clears the registry when the task ends or its runtime is dropped.
    struct Registrations(Arc<Shared>);

    impl Drop for Registrations {
        fn drop(&mut self) {
            self.0.call_registry.clear();
        }
    }

    let incoming = incoming.filter_map(async |accepted| {
        let mut connection = accepted.ok()?;
        connection.move_to_current_runtime().ok()?;
        Some(Ok(connection))
    });
    let server = serve(shared.clone(), incoming.boxed());
    let registrations = Registrations(shared.clone());
    shared.tasks.spawn("call-server", None, async move {
        server.await;
        drop(registrations);
    });
}

fn serve(shared: Arc<Shared>, incoming: Incoming) -> BoxFuture<'static, ()> {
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
        .add_service(service)
        .serve_with_incoming(incoming);
    Box::pin(async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "inter-node gRPC server failed");
        }
    })
}

#[tonic::async_trait]
impl proto::cluster_server::Cluster for ClusterService {
    async fn vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        self.serve_vote(VoteKind::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        self.serve_vote(VoteKind::PreVote, request).await
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferRequest>,
    ) -> Result<Response<proto::TransferReply>, Status> {
        self.verify(&request)?;
        let group = checks::find_replica(&self.0, request.get_ref().group, request.get_ref().replica)?;
        group.accept_transfer(request.get_ref()).await.map(Response::new)
    }

    async fn offer_snapshot(
        &self,
        request: Request<proto::SnapshotOffer>,
    ) -> Result<Response<proto::SnapshotNeeds>, Status> {
        self.verify(&request)?;
        let group = checks::find_replica(&self.0, request.get_ref().group, request.get_ref().replica)?;
        let applied_next = group.applied_next().0;
        let entries = snapshot::needed_entries(group.log(), applied_next);
        let room_bytes = self.0.disk_monitor.room_bytes();
        let kept = KeptFiles::new(&group.cell.scratch_dir()).list();
        Ok(Response::new(proto::SnapshotNeeds { applied_next, entries, room_bytes, kept }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotReply>, Status> {
        self.verify(&request)?;
        let mut stream = request.into_inner();
        let header = snapshot::receive_header(&mut stream).await?;
        let group = checks::find_replica(&self.0, header.group, header.replica)?;
        snapshot::check_first_index(&header, group.applied_next().0)?;
        let _activity = Activity::begin("a snapshot");
        let scratch = self.0.group_dir(group.id()).join("snapshot");
        let shared = self.0.clone();
        // Checked for every chunk, because the disk may fill up during a large transfer.
        let stream = stream.map(move |chunk| {
            chunk.and_then(|chunk| checks::check_disk_space(&shared, snapshot::batch_bytes(&chunk)).map(|()| chunk))
        });
        let arrived =
            snapshot::receive(header, stream, &scratch, group.log(), Some(&group.transfers.staged_bytes)).await?;
        group.install_snapshot(arrived).await.map(Response::new)
    }

    type FetchStateStream = Pin<Box<dyn Stream<Item = Result<proto::SnapshotChunk, Status>> + Send>>;

    async fn fetch_state(
        &self,
        request: Request<proto::FetchStateRequest>,
    ) -> Result<Response<Self::FetchStateStream>, Status> {
        self.verify(&request)?;
        let group = self.group(request.get_ref().group)?;
        let chunks = snapshot::serve(
            group.cell.clone(),
            group.maintenance.sources.clone(),
            group.current_vote(),
            request.into_inner(),
        )
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }

    type BackUpStream = backup::source::Messages;

    async fn back_up(
        &self,
        request: Request<Streaming<proto::BackupMessage>>,
    ) -> Result<Response<Self::BackUpStream>, Status> {
        self.verify(&request)?;
        backup::source::serve(&self.0, request.into_inner().boxed()).await.map(Response::new)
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

    async fn report(&self, request: Request<proto::ReportRequest>) -> Result<Response<proto::ReportReply>, Status> {
        let caller = checks::verify_forwarder(&self.0, request.metadata())?;
        self.0.reports.probed_at.lock().insert(caller.node_id, tokio::time::Instant::now());
        Ok(Response::new(self.0.own_report()))
    }

    async fn announce_leader(
        &self,
        request: Request<proto::Leaderships>,
    ) -> Result<Response<proto::LeadershipsReply>, Status> {
        let caller = self.verify(&request)?;
        self.0.learn_leaders(caller.node_id, request.into_inner(), tokio::time::Instant::now());
        Ok(Response::new(proto::LeadershipsReply {}))
    }

    async fn announce_stop(
        &self,
        request: Request<proto::StopNotice>,
    ) -> Result<Response<proto::StopNoticeReply>, Status> {
        let caller = self.verify(&request)?;
        stop_notice::receive(&self.0, caller.node_id).await;
        Ok(Response::new(proto::StopNoticeReply {}))
    }

    async fn read_entry(
        &self,
        request: Request<proto::ReadEntryRequest>,
    ) -> Result<Response<proto::ReadEntryReply>, Status> {
        self.verify(&request)?;
        let proto::ReadEntryRequest { group, index } = request.into_inner();
        let group = self.group(group)?;
        let log = group.log().clone();
        let is_applied = index < group.applied_next().0;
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
        let log = group.log().clone();
        let applied_next = group.applied_next();
        let read = move || {
            let reads = log.read_batches(&locations).into_iter().zip(&locations);
            // An entry that is not applied here may never be committed.
            let applied = reads.map(|(read, location)| read.ok().flatten().filter(|_| location.index < applied_next));
            Ok(applied.map(|data| proto::BatchData { data }).collect())
        };
        Ok(Response::new(proto::ReadBatchesReply { batches: blocking(read).await? }))
    }

    async fn call_node(&self, request: Request<proto::CallRequest>) -> Result<Response<proto::CallReply>, Status> {
        checks::verify_forwarder(&self.0, request.metadata())?;
        let payload = self.0.call_registry.serve(request.into_inner()).await?;
        Ok(Response::new(proto::CallReply { payload }))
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

    async fn probe(&self, request: Request<proto::ProbeRequest>) -> Result<Response<proto::ProbeReply>, Status> {
        let request = request.into_inner();
        if request.announced.as_ref().is_some_and(|peer| self.0.is_fenced(&peer.incarnation)) {
            return Ok(Response::new(self.0.probe_reply(request.announced.as_ref())));
        }
        if let (Some(peer), Some(directories)) = (&request.announced, &request.directories) {
            rollback::compare(&self.0, peer, directories);
        }
        let reply = self.0.probe_reply(request.announced.as_ref());
        // A node of another cluster is recorded too: probing it reveals whether this node has wrongly formed its own cluster.
        if let Some(announced) = request.announced {
            let shared = self.0.clone();
            let known = self.0.known_member(NodeId(announced.node_id));
            // Checking the previous address can take longer than the caller waits.
            self.0.tasks.spawn(
                "announcement",
                None,
                async move { shared.dialer.learn(&announced, known.as_ref()).await },
            );
        }
        Ok(Response::new(reply))
    }

    async fn join(&self, request: Request<proto::Member>) -> Result<Response<proto::JoinReply>, Status> {
        let caller = self.verify(&request)?;
        admission::join(&self.0, caller.node_id, codec::member_from_wire(request.get_ref())).await?;
        Ok(Response::new(proto::JoinReply {}))
    }

    async fn adopt(&self, request: Request<proto::AdoptRequest>) -> Result<Response<proto::AdoptReply>, Status> {
        let request = request.into_inner();
        let known = self.0.identity.get();
        let rejection = if request.cluster_name == known.cluster_name {
            let level = codec::level_from_wire(request.feature_level);
            self.0
                .identity
                .adopt(&request.cluster_id)
                .map_err(|error| error.to_string())
                .and_then(|()| self.0.accept_level(level))
                .err()
                .unwrap_or_default()
        } else {
            format!("this node belongs to cluster {:?}, not to {:?}", known.cluster_name, request.cluster_name)
        };
        Ok(Response::new(proto::AdoptReply { rejection }))
    }
}
