//! Requests with opaque payloads, to a service of a node or to the broker that leads a broker group.
//!
//! Only the inter-node port accepts them, so clients cannot forge them. Nothing is stored or repeated. A request or a
//! response may have up to [`crate::transport::codec::MESSAGE_BYTES_MAX`] bytes, and any number may be in flight.

use std::collections::BTreeMap;

use bytes::Bytes;
use duolog_types::{BrokerGroupId, NodeId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Request, Status};

use crate::cluster::Shared;
use crate::transport::client;
use crate::transport::codec::proto;
use crate::transport::codec::proto::call_request::Target;

/// Capacity of each subscriber's queue. It holds the burst of forwarded requests after a leader change.
const QUEUE_CAPACITY: usize = 8_192;

/// The part of a node that serves a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallService {
    /// The HTTP admin API.
    Admin,
    /// The front end for RocketMQ's gRPC protocol.
    RocketmqGrpc,
    /// The front end for RocketMQ's remoting protocol.
    Remoting,
}

impl From<CallService> for Target {
    fn from(service: CallService) -> Self {
        match service {
            CallService::Admin => Self::Admin,
            CallService::RocketmqGrpc => Self::RocketmqGrpc,
            CallService::Remoting => Self::Remoting,
        }
    }
}

/// Why a call has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request had no effect. The node is unknown, could not be connected to, or rejected the caller's identity; or
    /// the service has no subscriber or a full queue.
    #[error("the request did not reach the service")]
    NotSent,
    /// The request may have taken effect. The connection failed, or the service dropped the call.
    #[error("the node did not respond; the request may have taken effect")]
    NoResponse,
}

impl CallError {
    /// Classifies a failed RPC. `FailedPrecondition` comes only from a receiver that rejects the request.
    fn from_status(status: &Status) -> Self {
        let is_unsent = status.code() == Code::FailedPrecondition || client::failed_to_connect(status);
        if is_unsent { Self::NotSent } else { Self::NoResponse }
    }

    /// The status that reports the error to the caller.
    pub(crate) fn to_status(self) -> Status {
        match self {
            Self::NotSent => Status::failed_precondition(self.to_string()),
            Self::NoResponse => Status::unavailable(self.to_string()),
        }
    }
}

/// A request for this node. If it is for the leader of a broker group, the node may no longer be that leader.
#[derive(Debug)]
pub struct Call {
    /// The broker group; the system group for a request to a [`CallService`].
    pub group: BrokerGroupId,
    /// The request.
    pub payload: Bytes,
    /// Takes the response. Dropping it fails the call. It is closed when the caller stops waiting.
    pub reply: oneshot::Sender<Bytes>,
}

/// The queues of received calls, one per subscriber.
#[derive(Default)]
pub(crate) struct Calls(Mutex<BTreeMap<Target, mpsc::Sender<Call>>>);

impl Calls {
    pub(crate) fn subscribe(&self, target: Target) -> mpsc::Receiver<Call> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        self.0.lock().insert(target, sender);
        receiver
    }

    /// Passes a request to its subscriber and returns the response.
    pub(crate) async fn serve(&self, request: proto::CallRequest) -> Result<Bytes, CallError> {
        let target = Target::try_from(request.target).map_err(|_| CallError::NotSent)?;
        let sender = self.0.lock().get(&target).cloned().ok_or(CallError::NotSent)?;
        let (reply, response) = oneshot::channel();
        let call = Call { group: BrokerGroupId(request.group), payload: request.payload, reply };
        sender.try_send(call).map_err(|_| CallError::NotSent)?;
        response.await.map_err(|_| CallError::NoResponse)
    }
}

/// See [`crate::Cluster::call`].
pub(crate) async fn call(shared: &Shared, id: BrokerGroupId, payload: Bytes) -> Option<Bytes> {
    let mut leadership = shared.group(id)?.leadership();
    let current = *leadership.borrow_and_update();
    let response = send(shared, current.leader?, Target::Leader, id, payload);
    let replaced = async { drop(leadership.wait_for(|now| now.term != current.term).await) };
    tokio::select! {
        biased;
        response = response => response.ok(),
        () = replaced => None,
    }
}

/// Sends a request to a member, which may be this node.
pub(crate) async fn send(
    shared: &Shared,
    node: NodeId,
    target: Target,
    group: BrokerGroupId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    let request = proto::CallRequest { target: target.into(), group: group.0, payload };
    if node == shared.node_id() {
        return shared.calls.serve(request).await;
    }
    let member = shared.known_member(node).ok_or(CallError::NotSent)?;
    let mut client = match target {
        // These requests are small and short.
        Target::Leader => shared.dialer.connect(node, &member),
        Target::Admin | Target::RocketmqGrpc | Target::Remoting => shared.dialer.connect_for(target, node, &member),
    };
    let mut request = Request::new(request);
    shared.identity.sign(&mut request, node, &member.incarnation);
    let reply = client.call_node(request).await.map_err(|status| CallError::from_status(&status))?;
    Ok(reply.into_inner().payload)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn request(target: Target) -> proto::CallRequest {
        proto::CallRequest { target: target.into(), ..Default::default() }
    }

    #[test]
    fn full_queue_rejects_only_its_own_calls() {
        let calls = Calls::default();
        let _queues = [calls.subscribe(Target::Remoting), calls.subscribe(Target::Admin)];
        for _ in 0..QUEUE_CAPACITY {
            assert_eq!(calls.serve(request(Target::Remoting)).now_or_never(), None);
        }
        assert_eq!(calls.serve(request(Target::Remoting)).now_or_never(), Some(Err(CallError::NotSent)));
        assert_eq!(calls.serve(request(Target::Admin)).now_or_never(), None);
    }

    #[tokio::test]
    async fn refused_connection_is_not_sent() {
        let mut client = client::over(client::channel(|| client::dial("127.0.0.1".to_owned(), 1, None)));
        let status = client.call_node(request(Target::Remoting)).await.unwrap_err();
        assert_eq!(CallError::from_status(&status), CallError::NotSent, "{status:?}");
    }
}
