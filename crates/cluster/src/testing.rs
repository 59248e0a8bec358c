//! Entry points for tests and the simulation.

use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_raft::storage::snapshot::{self, Transfer};
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{proto, vote_to_wire};
use duolog_raft::transport::lane::{Event, Lane};
use duolog_security::tls::Connector;
use duolog_types::topology::ReplicaId;
use duolog_types::{BrokerGroupId, NodeId};
use tonic::client::Grpc;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use crate::control::placement::leader_balancer::STEADY_CHECKS;
use crate::node::cluster::Cluster;

pub use duolog_node::InjectedBugs;
pub use duolog_raft::transport::hooks::Hooks;

const LANE_TIMEOUT: Duration = Duration::from_secs(10);

/// Simulates `kill -9`: no leadership transfer, flush or clean marker. All tasks have stopped on return. The remaining
/// threads exit when the node is dropped.
pub fn kill(node: &Cluster) {
    node.shut_down_runtimes(Duration::from_secs(5));
}

/// A condition that holds once the node's leader balancer has had enough complete rounds from now on to move a leader.
pub fn balancer_has_decided(node: &Cluster) -> impl Fn() -> bool {
    let rounds = || node.shared.balancer_rounds.load(Ordering::Relaxed);
    let first = rounds();
    move || rounds() > first + STEADY_CHECKS
}

/// Calls a method of the inter-node port on loopback with an empty message. Returns the gRPC status code.
pub async fn call_method(port: u16, tls: Option<Connector>, method: &str) -> Code {
    let mut grpc =
        Grpc::new(client::channel(move || client::dial(Default::default(), "127.0.0.1".to_owned(), port, tls.clone())));
    let path = format!("/{}/{method}", proto::cluster_server::SERVICE_NAME).parse().expect("a method name");
    if grpc.ready().await.is_err() {
        return Code::Unavailable;
    }
    let reply = grpc.unary(Request::new(()), path, ProstCodec::<(), ()>::default()).await;
    reply.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Opens a lane on loopback without identity metadata. Returns why it was not accepted.
pub async fn open_lane(port: u16, tls: Option<Connector>) -> Option<String> {
    let opened = async {
        Lane::open(
            client::dial(Default::default(), "127.0.0.1".to_owned(), port, tls).await?,
            &Request::new(()),
            0,
            None,
        )
        .await
    };
    opened.await.err().map(|error| error.to_string())
}

/// Sends heartbeats of an outdated term on one lane. Returns for each whether it reached its replica.
///
/// # Errors
/// The lane has ended, or `from` does not know `to`.
pub async fn send_heartbeats(
    from: &Cluster,
    to: NodeId,
    targets: &[(BrokerGroupId, ReplicaId)],
) -> std::io::Result<Vec<bool>> {
    let shared = &from.shared;
    let member = shared.known_member(to).ok_or(std::io::ErrorKind::NotFound)?;
    let mut signed = Request::new(());
    shared.identity.sign(&mut signed, to, &member.incarnation);
    let mut lane = shared.dialer.open_lane(shared.dialer.address(to, &member), &signed, 0, None, LANE_TIMEOUT).await?;
    let mut reached = Vec::new();
    for (group, replica) in targets {
        let vote = Some(proto::Vote { committed: true, ..Default::default() });
        let append = Some(proto::AppendRequest { group: group.0, replica: replica.0, vote, ..Default::default() });
        lane.send(&proto::LaneRequest { append, renewals: Vec::new() }, &[]);
        reached.push(loop {
            if let Event::Frame(proto::LaneResponse { kind: Some(proto::lane_response::Kind::Reply(reply)) }, _) =
                lane.next(true).await?
            {
                break reply.rejection.is_none();
            }
        });
    }
    Ok(reached)
}

/// An election RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ballot {
    /// A pre-vote request.
    PreVote,
    /// A vote request after a leadership transfer, which ignores leases.
    Vote,
    /// A vote request that claims no leadership transfer, so a lease rejects it.
    OrdinaryVote,
    /// A leadership transfer request from the leader of the term.
    Transfer,
}

/// Sends each kind of RPC from `from` to `to`, with some identity metadata replaced. Returns each RPC's error, or
/// `None` if it was accepted.
///
/// # Errors
/// `from` does not know `to` as a member.
pub async fn pretend(
    from: &Cluster,
    group: BrokerGroupId,
    to: NodeId,
    replaced: &[(&'static str, &str)],
) -> Result<Vec<(&'static str, Option<String>)>, String> {
    let shared = &from.shared;
    let replica = shared.group(group).ok_or("no such broker group")?;
    let view = replica.member(to).ok_or("no such member")?;
    let mut client = shared.dialer.connect(to, &view.member);
    // A term that would depose any leader.
    let vote = proto::Vote { term: 1_000_000, node_id: replica.replica_id().0, committed: true };
    let last = Some(proto::LogId { term: 1_000_000, index: 1_000_000 });
    let ballot = proto::VoteRequest {
        group: group.0,
        vote: Some(proto::Vote { committed: false, ..vote }),
        last,
        transfer_from: Some(vote_to_wire(&replica.current_vote())),
        replica: view.replica.0,
    };
    let transfer =
        proto::TransferRequest { group: group.0, from: Some(vote), to: view.replica.0, last, replica: view.replica.0 };
    let propose = proto::ProposeRequest { group: group.0, command: bytes::Bytes::from_static(b"x"), flush: 0 };
    let chunk = proto::SnapshotChunk::default();
    let mut signed = Request::new(());
    shared.identity.sign(&mut signed, to, &view.member.incarnation);
    for (key, value) in replaced {
        signed.metadata_mut().insert(*key, value.parse().map_err(|_| "no metadata value")?);
    }
    let open_lane = async |target| {
        let opened =
            shared.dialer.open_lane(shared.dialer.address(to, &view.member), &signed, group.0, target, LANE_TIMEOUT);
        opened.await.err().map(|error| error.to_string())
    };
    macro_rules! call {
        ($call:ident, $message:expr) => {{
            let request = Request::from_parts(signed.metadata().clone(), Default::default(), $message);
            let response = client.$call(request).await;
            (stringify!($call), response.err().map(|status| status.message().to_owned()))
        }};
    }
    Ok(vec![
        ("append", open_lane(Some(view.replica.0)).await),
        ("heartbeat", open_lane(None).await),
        call!(vote, ballot),
        call!(pre_vote, ballot),
        call!(transfer_leader, transfer),
        call!(offer_snapshot, proto::SnapshotOffer { group: group.0, replica: view.replica.0 }),
        call!(back_up, tokio_stream::iter([proto::BackupMessage::default()])),
        call!(install_snapshot, tokio_stream::iter([chunk])),
        call!(replica_status, proto::ReplicaStatusRequest { group: group.0, with_flush: false }),
        call!(propose, propose),
        call!(call_node, proto::CallRequest::default()),
    ])
}

/// Sends a snapshot of `from` to `to`, whether it needs one or not.
///
/// # Errors
/// `from` does not know `to` as a member, or `to` rejected the snapshot.
pub async fn send_snapshot(from: &Cluster, group: BrokerGroupId, to: NodeId) -> Result<(), String> {
    let shared = &from.shared;
    let replica = shared.group(group).ok_or("no such broker group")?;
    let view = replica.member(to).ok_or("no such member")?;
    let transfer = Transfer {
        client: shared.dialer.connect(to, &view.member),
        identity: shared.identity.clone(),
        group: group.0,
        vote: replica.current_vote(),
        target: view.replica,
        target_incarnation: view.member.incarnation.clone(),
        source: replica.cell.clone(),
        sources: replica.maintenance.sources.clone(),
        disk_monitor: shared.disk_monitor.clone(),
        pacer: None,
    };
    snapshot::send(transfer).await.map(drop).map_err(|error| error.to_string())
}

/// Sends an election RPC to `to` with the identity and last log id of `from`. Returns Raft's decision.
///
/// # Errors
/// The request was rejected before it reached Raft, or `to` is unreachable.
pub async fn request_vote(
    from: &Cluster,
    group: BrokerGroupId,
    to: NodeId,
    term: u64,
    ballot: Ballot,
) -> Result<bool, String> {
    let shared = &from.shared;
    let replica = shared.group(group).ok_or("no such broker group")?;
    let view = replica.member(to).ok_or("no such member")?;
    let mut client = shared.dialer.connect(to, &view.member);
    let last = replica.log().last().map(|(term, index)| proto::LogId { term: term.0, index: index.0 });
    let vote = proto::Vote { term, node_id: replica.replica_id().0, committed: ballot == Ballot::Transfer };
    let vote_request = proto::VoteRequest {
        group: group.0,
        vote: Some(vote),
        last,
        transfer_from: (ballot != Ballot::OrdinaryVote).then(|| vote_to_wire(&replica.current_vote())),
        replica: view.replica.0,
    };
    let rejected = |status: tonic::Status| status.message().to_owned();
    match ballot {
        Ballot::PreVote | Ballot::Vote | Ballot::OrdinaryVote => {
            let mut request = Request::new(vote_request);
            shared.identity.sign(&mut request, to, &view.member.incarnation);
            let reply = match ballot {
                Ballot::PreVote => client.pre_vote(request).await,
                _ => client.vote(request).await,
            };
            Ok(reply.map_err(rejected)?.into_inner().granted)
        }
        Ballot::Transfer => {
            let mut request = Request::new(proto::TransferRequest {
                group: group.0,
                from: Some(vote),
                to: view.replica.0,
                last,
                replica: view.replica.0,
            });
            shared.identity.sign(&mut request, to, &view.member.incarnation);
            match client.transfer_leader(request).await.map_err(rejected)?.into_inner().rejection {
                rejected if rejected.is_empty() => Ok(true),
                rejected => Err(rejected),
            }
        }
    }
}
