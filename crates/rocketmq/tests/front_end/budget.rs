//! The request memory budget. Large requests wait for each other, and a partly sent one blocks others only briefly. A
//! request with too many elements is rejected before decoding.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::resources::PoolKind;
use duolog_frontend::config::ListenerConfig;
use duolog_rocketmq::RocketmqConfig;
use duolog_rocketmq::proto::settings::PubSub;
use duolog_rocketmq::proto::telemetry_command::Command;
use duolog_rocketmq::proto::{
    AckMessageEntry, AckMessageRequest, Code, HeartbeatRequest, Message, Publishing, Resource, SendMessageRequest,
    Settings, Subscription, SubscriptionEntry, TelemetryCommand,
};
use duolog_simulator::scenario;
use duolog_test_broker::eventually;
use http_body::{Body, Frame};
use prost::Message as _;
use tokio::time::{Interval, interval, timeout};
use tonic::Code as GrpcCode;
use tonic::codegen::{Service, http};

use crate::support::{Node, channel, code, config, create_topic, message, start_on};

const LIMIT: Duration = Duration::from_secs(20);

async fn node(stall_ms: u64) -> Node {
    node_with(false, stall_ms).await
}

async fn node_with(requires_credentials: bool, stall_ms: u64) -> Node {
    let config = RocketmqConfig { request_stall_ms_max: stall_ms, ..config() };
    let listener = ListenerConfig { requires_credentials, ..ListenerConfig::default() };
    let [node] = start_on::<1>(config, &[listener], &|settings, _| settings.limits.request_bytes = 1 << 20).await;
    node.broker.create_topic("t", 1, &[]);
    node
}

fn reserved_bytes(node: &Node) -> usize {
    node.broker.resources().usage(PoolKind::Requests).reserved_bytes
}

fn large() -> SendMessageRequest {
    SendMessageRequest { messages: vec![Message { body: vec![7; 600_000].into(), ..message("t", "01A", 0) }] }
}

/// A body in frames that may never end.
struct Frames {
    left: VecDeque<Bytes>,
    ends: bool,
}

impl Body for Frames {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, tonic::Status>>> {
        match self.left.pop_front() {
            Some(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            None if self.ends => Poll::Ready(None),
            None => Poll::Pending,
        }
    }
}

/// A body that arrives byte by byte.
struct Drops {
    left: Bytes,
    ticks: Interval,
}

impl Body for Drops {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, tonic::Status>>> {
        ready!(self.ticks.poll_tick(context));
        Poll::Ready(Some(Ok(Frame::data(self.left.split_to(1)))))
    }
}

/// A message in wire format, with its true length or a false one.
fn framed(message: &[u8], length: usize) -> Bytes {
    [&[0][..], &u32::try_from(length).unwrap().to_be_bytes(), message].concat().into()
}

/// Sends a request with this body and returns the status in the response headers, if any.
async fn call(
    port: u16,
    name: &str,
    body: impl Body<Data = Bytes, Error = tonic::Status> + Send + 'static,
) -> Option<GrpcCode> {
    let mut channel = channel(port).await;
    let request = http::Request::post(format!("http://127.0.0.1:{port}/apache.rocketmq.v2.MessagingService/{name}"))
        .header("content-type", "application/grpc")
        .header("x-mq-client-id", "half@1")
        .body(tonic::body::Body::new(body))
        .unwrap();
    std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let response = channel.call(request).await.ok()?;
    Some(GrpcCode::from_bytes(response.headers().get("grpc-status")?.as_bytes()))
}

/// Announces a large message and sends 40,000 bytes of it.
async fn half_sent(port: u16) -> Option<GrpcCode> {
    let message = large().encode_to_vec();
    let left = VecDeque::from([framed(&message[..40_000], message.len())]);
    call(port, "SendMessage", Frames { left, ends: false }).await
}

#[scenario]
async fn partial_request_blocks_others_only_briefly() {
    let node = node(4_000).await;
    let port = node.port;
    let half = tokio::spawn(half_sent(port));
    eventually("the request has a permit", || reserved_bytes(&node) > 0).await;
    let mut client = node.client("a").await;
    // Only one of the two fits; the second waits at most half a second.
    let crowded_out = client.send_message(large()).await.unwrap_err();
    assert_eq!(crowded_out.code(), GrpcCode::ResourceExhausted);
    assert_eq!(timeout(LIMIT, half).await.unwrap().unwrap(), Some(GrpcCode::DeadlineExceeded));
    let sent = timeout(LIMIT, client.send_message(large())).await.unwrap().unwrap().into_inner();
    assert_eq!(sent.status.unwrap().code(), Code::Ok);
    assert_eq!(reserved_bytes(&node), 0);
    let text = node.metrics.render();
    for line in ["duolog_rocketmq_requests_stalled_total 1", "duolog_rocketmq_requests_crowded_out_total 1"] {
        assert!(text.contains(line), "{line} is missing in\n{text}");
    }
    drop(client);
    node.stop().await;
}

#[scenario]
async fn requests_over_budget_wait_and_are_served() {
    let node = node(120_000).await;
    let mut sending = tokio::task::JoinSet::new();
    for _ in 0..12 {
        let client = node.client("a").await;
        for _ in 0..2 {
            let mut client = client.clone();
            sending
                .spawn(async move { client.send_message(large()).await.unwrap().into_inner().status.unwrap().code() });
        }
    }
    let codes = timeout(3 * LIMIT, sending.join_all()).await.unwrap();
    assert_eq!(codes, vec![Code::Ok; 24]);
    assert_eq!(reserved_bytes(&node), 0);
    node.stop().await;
}

#[scenario]
async fn forwarded_request_does_not_wait_for_the_budget_of_clients() {
    let config = RocketmqConfig { request_stall_ms_max: 120_000, ..config() };
    let nodes =
        start_on::<2>(config, &[ListenerConfig::default()], &|settings, _| settings.limits.request_bytes = 1 << 20)
            .await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let stalled = tokio::spawn(half_sent(nodes[0].port));
    eventually("a client holds the leader's budget", || reserved_bytes(&nodes[0]) > 500_000).await;
    let sent = nodes[1].client("a").await.send_message(large()).await.unwrap().into_inner();
    assert_eq!((sent.status.unwrap().code(), stalled.is_finished()), (Code::Ok, false));
}

#[scenario]
async fn node_forwards_at_most_its_share_of_the_leaders_budget() {
    let config = RocketmqConfig { request_stall_ms_max: 1_000, retry_ms: 20_000, ..config() };
    let nodes =
        start_on::<3>(config, &[ListenerConfig::default()], &|settings, _| settings.limits.request_bytes = 1 << 20)
            .await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    // Two requests fit in a budget, but not in half of one.
    let clients = [nodes[1].client("a").await, nodes[2].client("a").await];
    let send = |follower: usize| {
        let mut client = clients[follower - 1].clone();
        let messages = vec![Message { body: vec![7; 300_000].into(), ..message("t", "01A", 0) }];
        tokio::spawn(async move {
            code(&client.send_message(SendMessageRequest { messages }).await.unwrap().get_ref().status)
        })
    };
    nodes.iter().for_each(|node| node.broker.disk.hold_flushes());
    let held = [send(1), send(2)];
    eventually("the leader has a request of each node", || reserved_bytes(&nodes[0]) > 600_000).await;
    assert_eq!((send(1).await.unwrap(), nodes[1].metrics.forwarded()), (Code::TooManyRequests, 1));
    nodes.iter().for_each(|node| node.broker.disk.release_flushes());
    for sent in held {
        sent.await.unwrap();
    }
    assert_eq!(send(1).await.unwrap(), Code::Ok);
}

#[scenario]
async fn stalled_request_times_out() {
    let node = node(300).await;
    let message = large().encode_to_vec();
    let whole = HeartbeatRequest::default().encode_to_vec();
    for (name, sent) in [
        ("SendMessage", Bytes::new()),
        ("SendMessage", Bytes::from_static(&[0, 0])),
        ("SendMessage", framed(&message[..1_000], message.len())),
        // Only the end of stream is missing.
        ("Heartbeat", framed(&whole, whole.len())),
    ] {
        let body = Frames { left: VecDeque::from([sent.clone()]), ends: false };
        let ended = timeout(LIMIT, call(node.port, name, body)).await.expect("the request is aborted");
        assert_eq!(ended, Some(GrpcCode::DeadlineExceeded), "{name} with {} bytes", sent.len());
    }
    assert_eq!(reserved_bytes(&node), 0);
    node.stop().await;
}

#[scenario]
async fn trickling_request_times_out() {
    let node = node(150).await;
    let message = large().encode_to_vec();
    let drops = Drops { left: framed(&message, message.len()), ticks: interval(Duration::from_millis(50)) };
    let ended = timeout(LIMIT, call(node.port, "SendMessage", drops)).await.expect("the request is aborted");
    assert_eq!(ended, Some(GrpcCode::DeadlineExceeded));
    node.stop().await;
}

/// Otherwise any unauthenticated client could block all others.
#[scenario]
async fn unsigned_request_takes_no_permit() {
    let node = node_with(true, 20_000).await;
    // The rejection is in the response message, so the headers have no status.
    assert_eq!(timeout(LIMIT / 2, half_sent(node.port)).await.expect("rejected immediately"), None);
    assert_eq!(reserved_bytes(&node), 0);
    let mut client = node.client("a").await;
    let rejected = client.send_message(large()).await.unwrap().into_inner();
    assert_eq!(rejected.status.unwrap().code(), Code::Unauthorized);
    let text = node.metrics.render();
    assert!(text.contains("duolog_rocketmq_answers_total{code=\"UNAUTHORIZED\"} 2"), "{text}");
    drop(client);
    node.stop().await;
}

#[scenario]
async fn too_many_messages_or_entries_are_rejected() {
    let node = node(20_000).await;
    let mut client = node.client("a").await;
    let send = |count| SendMessageRequest { messages: vec![Message::default(); count] };
    let ack = |count| AckMessageRequest { entries: vec![AckMessageEntry::default(); count], ..Default::default() };
    assert!(client.send_message(send(1_024)).await.is_ok(), "each has its own status");
    assert!(client.ack_message(ack(1_024)).await.is_ok());
    for count in [1_025, 500_000] {
        for rejected in [
            client.send_message(send(count)).await.map(drop).unwrap_err(),
            client.ack_message(ack(count)).await.map(drop).unwrap_err(),
        ] {
            assert_eq!(rejected.code(), GrpcCode::InvalidArgument);
            assert!(rejected.message().contains("expected at most 1024"), "{}", rejected.message());
        }
    }
    drop(client);
    node.stop().await;
}

#[scenario]
async fn too_many_topics_end_the_telemetry_stream() {
    let node = node(20_000).await;
    let topics = vec![Resource::default(); 1_025];
    let subscriptions = vec![SubscriptionEntry::default(); 1_025];
    for pub_sub in [
        PubSub::Publishing(Publishing { topics, ..Publishing::default() }),
        PubSub::Subscription(Subscription { subscriptions, ..Subscription::default() }),
    ] {
        let mut client = node.client("a").await;
        let settings = Settings { pub_sub: Some(pub_sub), ..Settings::default() };
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings)) };
        let commands = tokio_stream::iter([command]);
        let mut responses = client.telemetry(commands).await.unwrap().into_inner();
        let rejected = timeout(LIMIT, responses.message()).await.unwrap().unwrap_err();
        assert_eq!(rejected.code(), GrpcCode::InvalidArgument);
        assert!(rejected.message().contains("expected at most 1024"), "{}", rejected.message());
    }
    node.stop().await;
}

#[scenario]
async fn elements_are_counted_despite_small_frames_and_false_lengths() {
    let node = node(20_000).await;
    let many = SendMessageRequest { messages: vec![Message::default(); 1_025] }.encode_to_vec();
    // A two-byte message that claims to contain two million properties.
    let deferred = [&[0x0a, 2, 0x1a, 0x80, 0x80, 0x80, 0x01][..], &[0x12, 0].repeat(100_000)[..]].concat();
    for message in [many, deferred] {
        for frame_bytes in [1, 3, 1_000] {
            let whole = framed(&message, message.len());
            // The rest is never sent; the rejection must not wait for it.
            let sent = whole.slice(..whole.len().min(2_100));
            let left = sent.chunks(frame_bytes).map(Bytes::copy_from_slice).collect();
            let ended = timeout(LIMIT, call(node.port, "SendMessage", Frames { left, ends: false })).await.unwrap();
            assert_eq!(ended, Some(GrpcCode::InvalidArgument), "in frames of {frame_bytes}");
        }
    }
    node.stop().await;
}
