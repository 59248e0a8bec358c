//! Requests with opaque payloads: from one node's broker to the broker that leads a broker group, and from one node's admin API to
//! another node.

use bytes::Bytes;
use duolog_types::{BrokerGroupId, NodeId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::Request;

use crate::cluster::Shared;
use crate::transport::codec::proto;

/// Capacity of the queue to the broker.
const QUEUE_CAPACITY: usize = 1_024;

/// A request for this node. If it is for the leader of a broker group, the node may no longer be that leader.
#[derive(Debug)]
pub struct Call {
    /// The broker group; the system group for a request to a node.
    pub group: BrokerGroupId,
    /// The request.
    pub payload: Bytes,
    /// Takes the response. Dropping it fails the call.
    pub reply: oneshot::Sender<Bytes>,
}

/// The queue of received calls.
#[derive(Default)]
pub(crate) struct Calls(Mutex<Option<mpsc::Sender<Call>>>);

impl Calls {
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<Call> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        *self.0.lock() = Some(sender);
        receiver
    }

    /// Passes a request to this node's broker and returns its response.
    pub(crate) async fn serve(&self, group: BrokerGroupId, payload: Bytes) -> Option<Bytes> {
        let sender = self.0.lock().clone()?;
        let (reply, response) = oneshot::channel();
        sender.send(Call { group, payload, reply }).await.ok()?;
        response.await.ok()
    }
}

/// See [`crate::Cluster::call`].
pub(crate) async fn call(shared: &Shared, id: BrokerGroupId, payload: Bytes) -> Option<Bytes> {
    let group = shared.group(id)?;
    let mut leadership = group.leadership();
    let current = *leadership.borrow_and_update();
    let leader = current.leader?;
    let response = async {
        if current.is_self {
            return shared.calls.serve(id, payload).await;
        }
        let member = group.members().into_iter().find(|view| view.node_id == leader)?.member;
        let mut client = shared.dialer.connect(leader, &member);
        let mut request = Request::new(proto::CallRequest { group: id.0, payload });
        shared.identity.sign(&mut request, leader, &member.incarnation);
        Some(client.call(request).await.ok()?.into_inner().payload)
    };
    let replaced = async { drop(leadership.wait_for(|now| now.term != current.term).await) };
    tokio::select! {
        biased;
        response = response => response,
        () = replaced => None,
    }
}

/// See [`crate::Cluster::call_node`].
pub(crate) async fn call_node(shared: &Shared, node: NodeId, payload: Bytes) -> Option<Bytes> {
    let member = shared.known_member(node)?;
    let mut client = shared.dialer.connect(node, &member);
    let mut request = Request::new(proto::CallRequest { group: BrokerGroupId::SYSTEM.0, payload });
    shared.identity.sign(&mut request, node, &member.incarnation);
    Some(client.call_node(request).await.ok()?.into_inner().payload)
}
