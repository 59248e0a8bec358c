//! A node's connections to other nodes, and the addresses that they announce (ADR 0035).
//!
//! A member is dialed at the address that its incarnation announced last, or else at the one in the membership. Nodes
//! therefore find each other before they have the quorum that updates the membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use duolog_security::net::CONNECT_TIMEOUT;
use duolog_security::tls::Connector;
use duolog_types::NodeId;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::model::identity::NodeFile;
use crate::model::type_config::Member;
use crate::transport::client::{self, Client};
use crate::transport::codec::{member_from_wire, proto};
use crate::transport::hooks::Hooks;
use crate::transport::tls;

/// How long single requests share a TLS connection. A connection to an outdated address is not used for longer.
const REUSE_TIME: Duration = Duration::from_secs(5);

/// A host and a gRPC port.
pub(crate) type Address = (String, u16);

/// Creates the clients of one node.
pub(crate) struct Dialer {
    hooks: Hooks,
    tls: Option<Connector>,
    /// The addresses of the other nodes in the config.
    pub(crate) configured: Vec<Address>,
    announced: Mutex<BTreeMap<NodeId, Member>>,
    reusable: Mutex<BTreeMap<Address, Reusable>>,
}

struct Reusable {
    client: Client,
    created: Instant,
    /// Requests must not queue behind connection attempts to a node that is down.
    is_connected: Arc<AtomicBool>,
}

impl Dialer {
    pub(crate) fn new(hooks: Hooks, tls: Option<Connector>, configured: Vec<Address>) -> Self {
        Self { hooks, tls, configured, announced: Mutex::default(), reusable: Mutex::default() }
    }

    /// Records a node's description of itself, unless it would move a node that still runs at its previous address.
    /// `known` is the node in the membership.
    pub(crate) async fn learn(&self, wire: &proto::Member, known: Option<&Member>) {
        let (node, new) = (NodeId(wire.node_id), member_from_wire(wire));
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

    /// Whether another process with the id and the incarnation of `new` answers at the address of `old`.
    pub(crate) async fn has_twin(&self, node: NodeId, new: &Member, old: &Member) -> bool {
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
    pub(crate) async fn learn_from(&self, own: &NodeFile, reply: &proto::ProbeReply, known: Option<&Member>) {
        if let Some(member) = reply.own.as_ref().filter(|_| own.cluster_id.as_ref() == Some(&reply.cluster_id)) {
            self.learn(member, known).await;
        }
    }

    /// Drops a node's announcement, unless it agrees with `current`, its changed entry in a membership.
    pub(crate) fn forget(&self, node: NodeId, current: Option<&Member>) {
        self.announced.lock().retain(|id, announced| *id != node || current == Some(announced));
    }

    /// The latest announcement of each node, members or not.
    pub(crate) fn announced(&self) -> BTreeMap<NodeId, Member> {
        self.announced.lock().clone()
    }

    /// The current address of a member.
    pub(crate) fn address(&self, node: NodeId, member: &Member) -> Address {
        if let Some(address_of) = &self.hooks.address_of {
            return address_of(node);
        }
        let announced = self.announced.lock();
        let current = announced.get(&node).filter(|new| new.incarnation == member.incarnation).unwrap_or(member);
        (current.host.clone(), current.grpc_port)
    }

    /// A client for a short request to a member. With TLS, such requests share a connection, because a handshake costs
    /// more than they do.
    pub(crate) fn connect(&self, node: NodeId, member: &Member) -> Client {
        let address = self.address(node, member);
        if self.tls.is_none() {
            return self.open(address);
        }
        let mut reusable = self.reusable.lock();
        reusable.retain(|_, known| known.created.elapsed() < REUSE_TIME);
        if let Some(known) = reusable.get(&address).filter(|known| known.is_connected.load(Ordering::Relaxed)) {
            return known.client.clone();
        }
        let is_connected = Arc::<AtomicBool>::default();
        let client = self.open_observed(address.clone(), is_connected.clone());
        reusable.insert(address, Reusable { client: client.clone(), created: Instant::now(), is_connected });
        client
    }

    /// A client with a connection of its own.
    pub(crate) fn open(&self, address: Address) -> Client {
        self.open_observed(address, Arc::default())
    }

    fn open_observed(&self, (host, port): Address, is_connected: Arc<AtomicBool>) -> Client {
        let (net, tls) = (self.hooks.net.clone(), self.tls.clone());
        client::over(client::channel(move || {
            let (host, net, tls, is_connected) = (host.clone(), net.clone(), tls.clone(), is_connected.clone());
            async move {
                is_connected.store(false, Ordering::Relaxed);
                let connection = match net {
                    Some(net) => timeout(CONNECT_TIMEOUT, net.connect(host, port)).await??,
                    None => client::dial(host, port, tls).await?,
                };
                is_connected.store(true, Ordering::Relaxed);
                Ok(connection)
            }
        }))
    }

    /// Explains a failed request, if TLS is the cause.
    pub(crate) async fn tls_mismatch(&self, host: &str, port: u16) -> Option<String> {
        if self.hooks.net.is_some() {
            return None;
        }
        let found = tls::mismatch(host, port, self.tls.as_ref()).await?;
        Some(format!("{host}:{port} {found}; set [tls] on all nodes or on none, with the same CA and tls.node_name"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::codec::member_to_wire;

    #[tokio::test]
    async fn only_the_same_incarnation_moves_a_member() {
        let member = |host: &str, incarnation: &str| Member {
            host: host.to_owned(),
            incarnation: incarnation.to_owned(),
            ..Member::default()
        };
        let dialer = Dialer::new(Hooks::default(), None, Vec::new());
        for (incarnation, expected) in [("wiped", "old"), ("same", "new")] {
            dialer.learn(&member_to_wire(NodeId(1), member("new", incarnation)), None).await;
            assert_eq!(dialer.address(NodeId(1), &member("old", "same")).0, expected);
        }
        for (committed, expected) in [("new", "new"), ("newer", "old")] {
            dialer.forget(NodeId(1), Some(&member(committed, "same")));
            assert_eq!(dialer.address(NodeId(1), &member("old", "same")).0, expected);
        }
    }

    /// Starts a server that answers every request as node 1, and returns that member.
    async fn running_node() -> Member {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let grpc_port = listener.local_addr().unwrap().port();
        let member = Member { host: "127.0.0.1".to_owned(), grpc_port, ..Member::default() };
        let reply = proto::ProbeReply { own: Some(member_to_wire(NodeId(1), member.clone())), ..Default::default() };
        let service = tower::service_fn(move |request: tonic::codegen::http::Request<tonic::body::Body>| {
            let reply = reply.clone();
            let answer = tower::service_fn(move |_: tonic::Request<proto::ProbeRequest>| {
                std::future::ready(Ok::<_, tonic::Status>(tonic::Response::new(reply.clone())))
            });
            async move {
                let mut grpc = tonic::server::Grpc::new(tonic_prost::ProstCodec::default());
                Ok::<_, std::convert::Infallible>(grpc.unary(answer, request).await)
            }
        });
        let incoming = tonic::transport::server::TcpIncoming::from(listener);
        tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
        member
    }

    #[tokio::test]
    async fn only_a_member_that_has_left_its_address_moves() {
        let running = running_node().await;
        let (stopped, new) = (Member { grpc_port: 1, ..running.clone() }, Member { grpc_port: 2, ..running.clone() });
        let alias = Member { host: "localhost".to_owned(), ..running.clone() };
        for (known, claim, expected) in
            [(&running, &new, &running), (&stopped, &new, &new), (&alias, &running, &running)]
        {
            let dialer = Dialer::new(Hooks::default(), None, Vec::new());
            dialer.learn(&member_to_wire(NodeId(1), claim.clone()), Some(known)).await;
            assert_eq!(dialer.address(NodeId(1), known), (expected.host.clone(), expected.grpc_port));
        }
    }
}
