//! A node's connections to other nodes, and the addresses that they announce.
//!
//! A member is dialed at the address that its incarnation announced last, or else at the one in the membership. Nodes
//! therefore find each other before they have the quorum that updates the membership.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_net::{Network, Resolver};
use duolog_node::identity::NodeFile;
use duolog_security::tls::Connector;
use duolog_types::topology::Topology;
use duolog_types::{NodeId, format_address};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use tonic::Request;

use crate::transport::client::{self, Client};
use crate::transport::codec::{member_from_wire, proto};
use crate::transport::connector::Connection;
use crate::transport::hooks::Hooks;
use crate::transport::lane::Lane;
use crate::transport::tls;
use crate::types::type_config::Member;

/// How long new requests share a connection, which stays open until they have ended. A connection to an outdated address
/// is not used for longer.
const REUSE_TIME: Duration = Duration::from_secs(5);
/// A connection for short requests is also kept for this long after each response to a liveness probe.
const HEALTHY_TIME: Duration = Duration::from_secs(2);
/// After a failed attempt, the requests that share the connection fail for this long without another attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The first bytes of a connection that carries calls. HTTP/2 follows.
pub const CALLS_MAGIC: [u8; 4] = *b"DCL1";

/// A class of calls. Each has its own connection to a node, so that it cannot delay the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// Coordination and administration.
    Metadata,
    /// Requests that carry messages.
    Messages,
    /// Requests that wait for messages.
    LongPolls,
}

/// A host and a gRPC port.
pub type Address = (String, u16);

type Attempt = BoxFuture<'static, io::Result<Connection>>;

/// Creates the clients of one node.
pub struct Dialer {
    network: Network,
    resolver: Resolver,
    tls: Option<Connector>,
    /// The control runtime. It drives the connections for short requests, whose votes a busy caller's runtime must not delay.
    pub(crate) runtime: Handle,
    /// The addresses of the other nodes in the config, and those of `join`.
    pub configured: Vec<Address>,
    announced: Mutex<BTreeMap<NodeId, Member>>,
    /// The connections for short requests have no traffic class.
    reusable: Mutex<BTreeMap<(Address, Option<Traffic>), Reusable>>,
}

struct Reusable {
    client: Client,
    expires_at: Instant,
}

impl Dialer {
    /// Must be called on the control runtime.
    pub fn new(hooks: Hooks, tls: Option<Connector>, configured: Vec<Address>) -> Self {
        let resolver = Resolver::default();
        Self {
            network: hooks.network.with_resolver(resolver.clone()),
            resolver,
            tls,
            runtime: Handle::current(),
            configured,
            announced: Mutex::default(),
            reusable: Mutex::default(),
        }
    }

    /// The network of this node.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Records a node's description of itself, unless it would move a node that still runs at its previous address.
    /// `known` is the node in the membership.
    pub async fn learn(&self, wire: &proto::Member, known: Option<&Member>) {
        let node = NodeId(wire.node_id);
        let new = member_from_wire(wire);
        let previous = |announced: &BTreeMap<NodeId, Member>| {
            announced.get(&node).into_iter().chain(known).find(|old| old.incarnation == new.incarnation).cloned()
        };
        let old = previous(&self.announced.lock());
        if let Some(old) = &old
            && self.has_twin(node, &new, old).await
        {
            tracing::error!(%node, original = %old, copy = %new, "two processes run copies of one data directory; stop the copy");
            return;
        }
        let mut announced = self.announced.lock();
        // Another announcement may have been accepted meanwhile. The next probe repeats this one.
        if previous(&announced) == old {
            announced.insert(node, new);
        }
    }

    /// Whether another process with the id and the incarnation of `new` responds at the address of `old`.
    pub async fn has_twin(&self, node: NodeId, new: &Member, old: &Member) -> bool {
        let is_elsewhere = |other: &Member| (&other.host, other.grpc_port) != (&new.host, new.grpc_port);
        if !is_elsewhere(old) {
            return false;
        }
        let reply = client::probe(self.open((old.host.clone(), old.grpc_port)), proto::ProbeRequest::default()).await;
        reply.ok().and_then(|reply| reply.own).is_some_and(|other| {
            other.node_id == node.0 && other.incarnation == new.incarnation && is_elsewhere(&member_from_wire(&other))
        })
    }

    /// Records the sender of a probe reply, if it belongs to this node's cluster.
    pub async fn learn_from(&self, own: &NodeFile, reply: &proto::ProbeReply, known: Option<&Member>) {
        if let Some(member) = reply.own.as_ref().filter(|_| own.cluster_id.as_ref() == Some(&reply.cluster_id)) {
            self.learn(member, known).await;
        }
    }

    /// Drops the announcement of a data directory, unless it agrees with `current`, its changed entry in a membership.
    pub fn forget_outdated(&self, node: NodeId, current: &Member) {
        self.announced.lock().retain(|id, old| *id != node || old.incarnation != current.incarnation || old == current);
    }

    /// Drops the announcements of data directories that no longer belong to the cluster.
    pub fn forget_departed(&self, topology: &Topology) {
        self.announced.lock().retain(|_, member| !topology.departed.contains_key(&member.incarnation));
    }

    /// The latest announcement of each node, members or not.
    pub fn announced(&self) -> BTreeMap<NodeId, Member> {
        self.announced.lock().clone()
    }

    /// The current address of a member.
    pub fn address(&self, node: NodeId, member: &Member) -> Address {
        let announced = self.announced.lock();
        let current = announced.get(&node).filter(|new| new.incarnation == member.incarnation).unwrap_or(member);
        (current.host.clone(), current.grpc_port)
    }

    /// A client for a short request to a member.
    pub fn connect(&self, node: NodeId, member: &Member) -> Client {
        self.connect_to(self.address(node, member))
    }

    /// A client for a short request. Such requests share a connection, because opening one costs more than they do. They
    /// also share the attempt to open it: a TLS handshake per waiting request would overload a slow peer.
    pub fn connect_to(&self, address: Address) -> Client {
        let _runtime = self.runtime.enter();
        self.reuse(address, None)
    }

    /// A client for a call to a member. Calls may be large and numerous, and must not delay votes and
    /// probes. The caller's runtime drives their connection.
    pub fn connect_for(&self, traffic: Traffic, node: NodeId, member: &Member) -> Client {
        self.reuse(self.address(node, member), Some(traffic))
    }

    /// Keeps the connection of [`Self::connect`], because the member has responded on it.
    pub fn keep_connection(&self, node: NodeId, member: &Member) {
        let address = self.address(node, member);
        self.resolver.refresh(&address.0);
        if let Some(known) = self.reusable.lock().get_mut(&(address, None)) {
            known.expires_at = known.expires_at.max(Instant::now() + HEALTHY_TIME);
        }
    }

    /// Why DNS does not resolve the host of a member.
    pub fn dns_failure(&self, node: NodeId, member: &Member) -> Option<String> {
        self.resolver.failure(&self.address(node, member).0)
    }

    fn reuse(&self, address: Address, traffic: Option<Traffic>) -> Client {
        let mut reusable = self.reusable.lock();
        reusable.retain(|_, known| Instant::now() < known.expires_at);
        let open = || {
            let dial = self.dial(address.clone());
            let dial = move || if traffic.is_some() { with_calls_magic(dial()) } else { dial() };
            Reusable {
                client: client::over(client::channel(with_retry_delay(dial))),
                expires_at: Instant::now() + REUSE_TIME,
            }
        };
        reusable.entry((address.clone(), traffic)).or_insert_with(open).client.clone()
    }

    /// A client with a connection of its own.
    pub fn open(&self, address: Address) -> Client {
        client::over(client::channel(self.dial(address)))
    }

    /// Opens a lane on the current runtime. `signed` has the identity metadata. The connected node must accept it within `limit`.
    ///
    /// # Errors
    /// The node is unreachable, or its reason for rejecting the lane.
    pub async fn open_lane(
        &self,
        address: Address,
        signed: &Request<()>,
        group: u32,
        replica: Option<u64>,
        limit: Duration,
    ) -> io::Result<Lane> {
        let attempt = self.dial(address)();
        timeout(limit, Lane::open(attempt.await?, signed, group, replica)).await?
    }

    fn dial(&self, (host, port): Address) -> impl Fn() -> Attempt + Send + 'static {
        let network = self.network.clone();
        let tls = self.tls.clone();
        move || Box::pin(client::dial(network.clone(), host.clone(), port, tls.clone()))
    }

    /// Explains a failed request, if TLS is the cause.
    pub async fn tls_mismatch(&self, host: &str, port: u16) -> Option<String> {
        let found = tls::mismatch(&self.network, host, port, self.tls.as_ref()).await?;
        let address = format_address(host, port);
        Some(format!("{address} {found}; set [tls] on all nodes or on none, with the same CA and tls.node_name"))
    }
}

fn with_calls_magic(attempt: Attempt) -> Attempt {
    Box::pin(async move {
        let mut connection = attempt.await?;
        connection.write_all(&CALLS_MAGIC).await?;
        Ok(connection)
    })
}

/// A channel makes one attempt per queued request, one after the other. With the delay, one failure ends all of them.
fn with_retry_delay(dial: impl Fn() -> Attempt + Send + 'static) -> impl Fn() -> Attempt + Send + 'static {
    let last_failure = Arc::new(Mutex::new(None::<(Instant, String)>));
    move || {
        let attempt = dial();
        let last_failure = last_failure.clone();
        Box::pin(async move {
            if let Some((_, cause)) = last_failure.lock().clone().filter(|(at, _)| at.elapsed() < RETRY_DELAY) {
                return Err(io::Error::other(cause));
            }
            attempt.await.inspect_err(|error| *last_failure.lock() = Some((Instant::now(), error.to_string())))
        })
    }
}

#[cfg(test)]
mod tests {
    use duolog_simulator::{network, scenario};
    use futures_util::FutureExt;

    use super::*;
    use crate::transport::codec::member_to_wire;

    fn dialer(tls: Option<Connector>) -> Dialer {
        Dialer::new(Hooks { network: network(), ..Hooks::default() }, tls, Vec::new())
    }

    #[scenario]
    async fn only_the_same_incarnation_moves_a_member() {
        let member = |host: &str, incarnation: &str| Member {
            host: host.to_owned(),
            incarnation: incarnation.to_owned(),
            ..Member::default()
        };
        let dialer = dialer(None);
        for (incarnation, expected) in [("wiped", "old"), ("same", "new")] {
            dialer.learn(&member_to_wire(NodeId(1), member("new", incarnation)), None).await;
            assert_eq!(dialer.address(NodeId(1), &member("old", "same")).0, expected);
        }
        for (committed, expected) in [("new", "new"), ("newer", "old")] {
            dialer.forget_outdated(NodeId(1), &member(committed, "same"));
            assert_eq!(dialer.address(NodeId(1), &member("old", "same")).0, expected);
        }
    }

    #[scenario]
    async fn waiting_requests_share_one_connection() {
        for tls in [None, Some(Connector::for_client(&Default::default(), true).unwrap())] {
            let silent = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
            let member = Member {
                host: "127.0.0.1".to_owned(),
                grpc_port: silent.local_addr().unwrap().port(),
                ..Member::default()
            };
            let dialer = dialer(tls);
            let probes = (0..20).map(|_| client::probe(dialer.connect(NodeId(1), &member), Default::default()));
            assert!(futures_util::future::join_all(probes).await.iter().all(Result::is_err));
            assert_eq!(std::iter::from_fn(|| silent.accept().now_or_never()).count(), 1);
        }
    }

    #[scenario]
    async fn short_requests_and_each_traffic_class_have_their_own_connection() {
        let silent = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let grpc_port = silent.local_addr().unwrap().port();
        let member = Member { host: "127.0.0.1".to_owned(), grpc_port, ..Member::default() };
        let dialer = dialer(None);
        let for_calls = || dialer.connect_for(Traffic::Messages, NodeId(1), &member);
        let clients = [
            dialer.connect(NodeId(1), &member),
            for_calls(),
            for_calls(),
            dialer.connect_for(Traffic::LongPolls, NodeId(1), &member),
        ];
        let probes = clients.map(|client| client::probe(client, Default::default()));
        assert!(futures_util::future::join_all(probes).await.iter().all(Result::is_err));
        assert_eq!(std::iter::from_fn(|| silent.accept().now_or_never()).count(), 3);
    }

    /// Starts a server that responds to every request as node 1, and returns that member.
    async fn running_node() -> Member {
        let listener = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let grpc_port = listener.local_addr().unwrap().port();
        let member = Member { host: "127.0.0.1".to_owned(), grpc_port, ..Member::default() };
        let reply = proto::ProbeReply { own: Some(member_to_wire(NodeId(1), member.clone())), ..Default::default() };
        let service = tower::service_fn(move |request: tonic::codegen::http::Request<tonic::body::Body>| {
            let reply = reply.clone();
            let handler = tower::service_fn(move |_: tonic::Request<proto::ProbeRequest>| {
                std::future::ready(Ok::<_, tonic::Status>(tonic::Response::new(reply.clone())))
            });
            async move {
                let mut grpc = tonic::server::Grpc::new(tonic_prost::ProstCodec::default());
                Ok::<_, std::convert::Infallible>(grpc.unary(handler, request).await)
            }
        });
        let incoming = crate::transport::connector::accept(listener);
        tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
        member
    }

    #[scenario]
    async fn only_a_member_that_has_left_its_address_moves() {
        let running = running_node().await;
        let stopped = Member { grpc_port: 1, ..running.clone() };
        let new = Member { grpc_port: 2, ..running.clone() };
        let alias = Member { host: "localhost".to_owned(), ..running.clone() };
        for (known, claim, expected) in
            [(&running, &new, &running), (&stopped, &new, &new), (&alias, &running, &running)]
        {
            let dialer = dialer(None);
            dialer.learn(&member_to_wire(NodeId(1), claim.clone()), Some(known)).await;
            assert_eq!(dialer.address(NodeId(1), known), (expected.host.clone(), expected.grpc_port));
        }
    }
}
