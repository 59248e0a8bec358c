//! When a batch may follow a gap in its producer's sequence.

use std::rc::Rc;

use duolog_record::BatchBuilder;
use duolog_simulator::scenario;
use duolog_types::{ProducerEpoch, ProducerId, TimestampMs};
use kafka_protocol::ResponseError::{CorruptMessage, NotLeaderOrFollower, OutOfOrderSequenceNumber};

use crate::connections::produce;
use crate::support::{Client, TestNode, TestServer};

/// Returns the error code.
async fn send(client: &mut Client, sequence: i32, is_corrupt: bool) -> i16 {
    let mut builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
    builder.push(TimestampMs(1), None, Some(b"r")).unwrap();
    let mut records = builder.build().unwrap().into_bytes().to_vec();
    *records.last_mut().unwrap() ^= u8::from(is_corrupt);
    let mut request = produce(-1, 0, "");
    request.topic_data[0].partition_data[0].records = Some(records.into());
    client.call(9, request).await.responses[0].partition_responses[0].error_code
}

/// Found by the simulation: sequence 2 arrived on an abandoned connection and on the next one, and was accepted as a retry.
#[scenario]
async fn a_batch_behind_a_rejected_one_is_retriable_however_often_it_arrives() {
    for (replication, is_known) in [("async", true), ("sync", true), ("sync", false)] {
        let node = Rc::new(TestNode::start());
        node.create_topic("t", 1, &[("duolog.replication", replication)]);
        let server = TestServer::start(node).await;
        let mut client = server.client().await;
        if is_known {
            assert_eq!(send(&mut client, 0, false).await, 0);
        }
        for _ in 0..3 {
            client = server.client().await;
            assert_eq!(send(&mut client, 1, true).await, CorruptMessage.code());
            assert_eq!(send(&mut client, 2, false).await, NotLeaderOrFollower.code(), "{replication}, {is_known}");
        }
        if !is_known {
            assert_eq!(send(&mut client, 1, false).await, NotLeaderOrFollower.code());
        }
        assert_eq!([send(&mut client, 1, false).await, send(&mut client, 2, false).await], [0, 0]);
        server.stop().await;
    }
}

/// A power loss of all machines can take acknowledged batches with asynchronous flush too.
#[scenario]
async fn a_producer_continues_after_a_gap_in_every_mode_that_allows_a_loss() {
    for (replication, flush, expected) in [
        ("async", "sync", 0),
        ("sync", "async", 0),
        ("async", "async", 0),
        ("sync", "sync", OutOfOrderSequenceNumber.code()),
    ] {
        let node = Rc::new(TestNode::start());
        node.create_topic("t", 1, &[("duolog.replication", replication), ("duolog.flush", flush)]);
        let (server, mut client) = TestServer::with_client(node).await;
        assert_eq!(send(&mut client, 0, false).await, 0);
        assert_eq!(send(&mut client, 2, false).await, NotLeaderOrFollower.code());
        assert_eq!(send(&mut client, 2, false).await, expected, "{replication}/{flush}");
        server.stop().await;
    }
}
