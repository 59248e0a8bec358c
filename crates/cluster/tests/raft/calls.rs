//! Calls between nodes: where they run, what an error says about their effect, their retries and their limits.

use std::time::Duration;

use duolog_cluster::{Call, CallError, CallOptions, CallResult, CallService};
use duolog_simulator::scenario;
use duolog_types::NodeId;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::common::nodes::TIMEOUT;
use crate::common::{GROUP, Nodes, Settings};

/// More than the default limits of HTTP/2 libraries for open streams and for reset streams.
const CONCURRENT_CALLS: usize = 2_000;
const CALLED: NodeId = NodeId(2);

/// Passes each call to the test.
struct Inbox(mpsc::UnboundedSender<Received>);

struct Received {
    text: String,
    thread: std::thread::Thread,
    response: oneshot::Sender<String>,
}

impl CallService for Inbox {
    const RETRY_TIME: Duration = TIMEOUT;
    type Error = CallError;

    fn is_transient(error: &CallError) -> bool {
        error.is_transient()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Text {
    text: String,
    is_idempotent: bool,
}

impl Call for Text {
    const NAME: &'static str = "test.text";
    type Service = Inbox;
    type Response = String;

    fn options(&self) -> CallOptions {
        CallOptions { is_idempotent: self.is_idempotent, ..CallOptions::idempotent(TIMEOUT) }
    }

    async fn serve(self, inbox: &Inbox) -> CallResult<Self> {
        let (response, text) = oneshot::channel();
        assert!(inbox.0.send(Received { text: self.text, thread: std::thread::current(), response }).is_ok());
        Ok(text.await.expect("the test responds"))
    }
}

#[derive(Serialize, Deserialize)]
struct OtherEncoding;

impl Call for OtherEncoding {
    const NAME: &'static str = Text::NAME;
    type Service = Inbox;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(TIMEOUT)
    }

    async fn serve(self, _: &Inbox) -> CallResult<Self> {
        Ok(())
    }
}

fn run<T>(nodes: &Nodes, test: impl Future<Output = T>) -> T {
    nodes.runtime.block_on(async { tokio::time::timeout(TIMEOUT, test).await.expect("the calls end") })
}

fn register(nodes: &Nodes, id: u64) -> mpsc::UnboundedReceiver<Received> {
    let (sender, calls) = mpsc::unbounded_channel();
    nodes.node(id).calls().register::<Text>(&Inbox(sender).into());
    calls
}

/// Three nodes that all know the members, and the calls that node 2 receives.
fn start() -> (Nodes, mpsc::UnboundedReceiver<Received>) {
    let nodes = Nodes::led_by(1, Settings::default());
    let calls = register(&nodes, CALLED.0);
    (nodes, calls)
}

async fn call(nodes: &Nodes, text: &str) -> Result<String, CallError> {
    nodes.node(1).calls().call(CALLED, Text { text: text.to_owned(), is_idempotent: false }).await
}

#[scenario]
fn call_without_a_matching_handler_has_no_effect() {
    let (nodes, received) = start();
    let calls = nodes.node(1).calls();
    run(&nodes, async {
        for node in [1, 3].map(NodeId) {
            assert_eq!(calls.call(node, Text::default()).await, Err(CallError::NotServed(node)));
        }
        assert_eq!(calls.call(NodeId(9), Text::default()).await, Err(CallError::NotSent(NodeId(9))));
        assert_eq!(calls.call(CALLED, OtherEncoding).await, Err(CallError::VersionMismatch(CALLED)));
    });
    assert!(received.is_empty());
}

#[scenario]
fn received_call_without_a_response_has_an_unknown_outcome() {
    let (nodes, mut calls) = start();
    run(&nodes, async {
        let (response, ()) = tokio::join!(call(&nodes, ""), async { drop(calls.recv().await) });
        assert_eq!(response, Err(CallError::OutcomeUnknown(CALLED)), "the handler panicked");
        let cut = async {
            let held = calls.recv().await;
            nodes.links.cut(1, 2);
            held
        };
        let (response, _held) = tokio::join!(call(&nodes, ""), cut);
        assert_eq!(response, Err(CallError::OutcomeUnknown(CALLED)), "the connection failed");
    });
}

#[scenario]
fn only_an_idempotent_call_is_retried_at_the_next_leader() {
    let (nodes, mut at_new_leader) = start();
    let mut at_old_leader = register(&nodes, 1);
    let [once, idempotent] = [false, true].map(|is_idempotent| {
        let calls = nodes.node(3).calls().clone();
        nodes.runtime.spawn(async move { calls.call_leader(GROUP, Text { text: String::new(), is_idempotent }).await })
    });
    let _held = run(&nodes, async { [at_old_leader.recv().await, at_old_leader.recv().await] });
    nodes.make_leader(CALLED.0);
    run(&nodes, async {
        assert_eq!(once.await.unwrap(), Err(CallError::OutcomeUnknown(NodeId(1))));
        at_new_leader.recv().await.unwrap().response.send("again".to_owned()).unwrap();
        assert_eq!(idempotent.await.unwrap().as_deref(), Ok("again"));
    });
}

#[scenario]
fn cancelled_calls_are_closed_and_leave_the_others_intact() {
    let (nodes, mut calls) = start();
    run(&nodes, async {
        let mut survivor = Box::pin(call(&nodes, ""));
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
            _ = join_all((0..CONCURRENT_CALLS).map(|_| call(&nodes, ""))) => panic!("the calls failed"),
            () = receive_all => {}
        }
        for received in &mut cancelled {
            received.response.closed().await;
        }
        held.response.send("late".to_owned()).unwrap();
        assert_eq!(survivor.await.as_deref(), Ok("late"));
    });
}

#[test]
fn payloads_may_exceed_the_flow_control_window_and_avoid_the_control_runtime() {
    let (nodes, mut calls) = start();
    let respond = async {
        let received = calls.recv().await.unwrap();
        assert_ne!(received.thread.name(), Some("control"));
        assert!(received.response.send(received.text.repeat(2)).is_ok());
    };
    let text = "7".repeat(17 << 20);
    let (response, ()) = run(&nodes, async { tokio::join!(call(&nodes, &text), respond) });
    assert_eq!(response.map(|text| text.len()), Ok(34 << 20));
}
