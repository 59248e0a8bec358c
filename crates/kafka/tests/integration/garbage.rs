//! Fuzz test: after random bytes the server neither panics nor hangs, and serves the next client.

use std::rc::Rc;

use crate::support::{TestNode, TestServer};
use bytes::{BufMut, BytesMut};
use duolog_kafka::{KafkaConfig, supported_apis};
use duolog_simulator::{Executor, scenario};
use kafka_protocol::messages::ApiVersionsRequest;
use proptest::prelude::*;
use tokio::io::AsyncWriteExt;

/// Arbitrary bytes, or a frame with a plausible header and a random body.
fn garbage() -> impl Strategy<Value = Vec<u8>> {
    let frame = (0..supported_apis().len(), -1_i16..20, prop::collection::vec(any::<u8>(), 0..200)).prop_map(
        |(api, version, body)| {
            let mut frame = BytesMut::new();
            frame.put_i32(12 + body.len() as i32);
            frame.put_i16(supported_apis()[api].key as i16);
            frame.put_i16(version);
            frame.put_i32(1);
            frame.put_slice(b"\0\x01x\0");
            frame.put_slice(&body);
            frame.to_vec()
        },
    );
    prop_oneof![prop::collection::vec(any::<u8>(), 0..300), frame]
}

#[scenario]
fn next_client_is_served_after_garbage() {
    let runtime = Executor::of_test();
    let node = Rc::new(TestNode::start().with_topic("t", 1));
    let cases = ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() };
    proptest!(cases, |(writes in prop::collection::vec(garbage(), 1..4))| {
        runtime.block_on(async {
            let config = KafkaConfig { frame_timeout_ms: 20, shutdown_grace_ms: 50, ..KafkaConfig::default() };
            let server = TestServer::start_with(node.clone(), config).await;
            let mut client = server.client().await;
            for bytes in writes {
                let _ = client.stream.write_all(&bytes).await;
            }
            let _ = client.stream.shutdown().await;
            server.client().await.call(0, ApiVersionsRequest::default()).await;
            drop(client);
            server.stop().await;
        });
    });
}
