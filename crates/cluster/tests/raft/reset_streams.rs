//! After a pause, a node finds many requests that their senders have reset. It must not close the connection, as HTTP/2
//! servers do by default, because that would fail all other in-flight requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use duolog_simulator::{host, network, pass, scenario};
use hyper_util::rt::TokioIo;
use tonic::Code;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::common::Nodes;
use crate::common::nodes::PORT;

/// More than the HTTP/2 server's default limit of 20.
const CALLS: usize = 200;
const GIVEN_UP_AFTER: Duration = Duration::from_millis(20);

/// Calls an unknown method. Any response proves that the connection works.
async fn call(channel: &Channel) -> Code {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static("/duolog.test.Nothing/Nothing");
    let response = grpc.unary(tonic::Request::new(()), path, ProstCodec::<(), ()>::default()).await;
    response.expect_err("nobody knows this call").code()
}

#[scenario]
async fn paused_node_tolerates_many_reset_streams() {
    let (nodes, connections) = (Nodes::start(), Arc::new(AtomicUsize::new(0)));
    let opened = connections.clone();
    let connect = tower::service_fn(move |_| {
        opened.fetch_add(1, Ordering::Relaxed);
        async { network().connect(&host(1), PORT).await.map(TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://node").connect_with_connector(connect).await.unwrap();
    assert_eq!(call(&channel).await, Code::Unimplemented);
    nodes.process(1).process().pause();
    let given_up = (0..CALLS).map(|_| tokio::time::timeout(GIVEN_UP_AFTER, call(&channel)));
    let responses = futures_util::future::join_all(given_up).await;
    assert!(responses.iter().all(Result::is_err), "the node is held up");
    pass(GIVEN_UP_AFTER);
    nodes.process(1).process().resume();
    assert_eq!(call(&channel).await, Code::Unimplemented);
    assert_eq!(connections.load(Ordering::Relaxed), 1, "the connection was ended");
}
