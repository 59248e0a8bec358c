//! Calls between nodes: the queue that gets them, what an error says about their effect, and their limits.

use bytes::Bytes;
use duolog_replication::{CallError, CallService};
use duolog_types::NodeId;
use futures_util::future::join_all;

use crate::common::nodes::TIMEOUT;
use crate::common::{Nodes, Settings};

/// More than the default limits of HTTP/2 libraries for open streams and for reset streams.
const CONCURRENT_CALLS: usize = 2_000;

fn run<T>(nodes: &Nodes, test: impl Future<Output = T>) -> T {
    nodes.runtime.block_on(async { tokio::time::timeout(TIMEOUT, test).await.expect("the calls end") })
}

/// Three nodes that all know the members.
fn start() -> Nodes {
    Nodes::led_by(1, Settings::patient())
}

async fn call(nodes: &Nodes, payload: Bytes) -> Result<Bytes, CallError> {
    nodes.node(1).call_node(NodeId(2), CallService::Remoting, payload).await
}

#[test]
fn call_that_reaches_no_subscriber_is_not_sent() {
    let nodes = start();
    let _other_service = nodes.node(2).node_calls(CallService::Admin);
    run(&nodes, async {
        let to_stranger = nodes.node(1).call_node(NodeId(9), CallService::Admin, Bytes::new()).await;
        assert_eq!(to_stranger, Err(CallError::NotSent));
        assert_eq!(call(&nodes, Bytes::new()).await, Err(CallError::NotSent));
        drop(nodes.node(2).node_calls(CallService::Remoting));
        assert_eq!(call(&nodes, Bytes::new()).await, Err(CallError::NotSent));
    });
}

#[test]
fn received_call_without_a_reply_has_an_unknown_outcome() {
    let nodes = start();
    let mut calls = nodes.node(2).node_calls(CallService::Remoting);
    run(&nodes, async {
        let (response, ()) = tokio::join!(call(&nodes, Bytes::new()), async { drop(calls.recv().await) });
        assert_eq!(response, Err(CallError::NoResponse), "the service dropped the call");
        let cut = async {
            let held = calls.recv().await;
            nodes.links.cut(1, 2);
            held
        };
        let (response, _held) = tokio::join!(call(&nodes, Bytes::new()), cut);
        assert_eq!(response, Err(CallError::NoResponse), "the connection failed");
    });
}

#[test]
fn cancelled_calls_are_closed_and_leave_the_others_intact() {
    let nodes = start();
    let mut calls = nodes.node(2).node_calls(CallService::Remoting);
    run(&nodes, async {
        let mut survivor = Box::pin(call(&nodes, Bytes::new()));
        let held = tokio::select! {
            response = &mut survivor => panic!("{response:?}"),
            held = calls.recv() => held.unwrap(),
        };
        let mut cancelled = Vec::new();
        let receive_all = async {
            while cancelled.len() < CONCURRENT_CALLS {
                cancelled.push(calls.recv().await.unwrap());
            }
        };
        tokio::select! {
            _ = join_all((0..CONCURRENT_CALLS).map(|_| call(&nodes, Bytes::new()))) => panic!("the calls failed"),
            () = receive_all => {}
        }
        for received in &mut cancelled {
            received.reply.closed().await;
        }
        held.reply.send(Bytes::from_static(b"late")).unwrap();
        assert_eq!(survivor.await, Ok(Bytes::from_static(b"late")));
    });
}

#[test]
fn payloads_may_exceed_the_flow_control_window() {
    let nodes = start();
    let mut calls = nodes.node(2).node_calls(CallService::Remoting);
    let respond = async {
        let received = calls.recv().await.unwrap();
        assert!(received.reply.send(received.payload.repeat(2).into()).is_ok());
    };
    let (response, ()) = run(&nodes, async { tokio::join!(call(&nodes, vec![7; 17 << 20].into()), respond) });
    assert_eq!(response.map(|payload| payload.len()), Ok(34 << 20));
}
