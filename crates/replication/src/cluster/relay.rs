//! Relay for requests to clients of other nodes, such as transaction checks. A client may not be connected to the node
//! that must contact it. The relay uses only the inter-node port, so that outsiders cannot make a node send requests to
//! its clients.
//!
//! Only the front end interprets the payload. Nothing is stored: a request is either delivered to a client or dropped.

use std::time::Duration;

use bytes::Bytes;
use duolog_types::BrokerGroupId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::Request;

use crate::cluster::Shared;
use crate::raft::group::MemberView;
use crate::transport::client;
use crate::transport::codec::proto;

/// Capacity of the queue to the front end. Further requests are dropped.
const QUEUE_CAPACITY: usize = 256;
/// Timeout of a relay RPC.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A request relayed by another node.
#[derive(Debug)]
pub struct RelayRequest {
    /// The request goes to one producer of this topic.
    pub topic: String,
    /// Payload, defined by the front end. If empty, the request only checks whether such a producer is connected.
    pub payload: Bytes,
    /// Whether a client received the request.
    pub delivered: oneshot::Sender<bool>,
}

/// The queue of relayed requests.
#[derive(Default)]
pub(crate) struct RelayRequests(Mutex<Option<mpsc::Sender<RelayRequest>>>);

impl RelayRequests {
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<RelayRequest> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        *self.0.lock() = Some(sender);
        receiver
    }

    /// Passes a request to the front end. Returns whether a client received it.
    pub(crate) async fn pass(&self, request: proto::RelayRequest) -> bool {
        let Some(sender) = self.0.lock().clone() else { return false };
        let (delivered, response) = oneshot::channel();
        let relayed = RelayRequest { topic: request.topic, payload: request.payload, delivered };
        sender.try_send(relayed).is_ok() && response.await.unwrap_or(false)
    }
}

/// The other nodes. Every node is a member of the system group.
pub(crate) fn others(shared: &Shared) -> Vec<MemberView> {
    let members = shared.group(BrokerGroupId::SYSTEM).map(|group| group.members()).unwrap_or_default();
    members.into_iter().filter(|member| member.node_id != shared.node_id()).collect()
}

/// Relays a request to another node. Returns whether a client received it.
pub(crate) async fn relay(shared: &Shared, other: &MemberView, topic: &str, payload: Bytes) -> bool {
    let mut client = shared.dialer.connect(other.node_id, &other.member);
    let mut request = Request::new(proto::RelayRequest { topic: topic.to_owned(), payload });
    shared.identity.sign(&mut request, other.node_id, &other.member.incarnation);
    client::within(TIMEOUT, request, |request| client.relay(request)).await.is_ok_and(|reply| reply.delivered)
}
