//! Authentication and authorization, on the receiving node and on the node that a request is forwarded to.

use std::time::Duration;

use duolog_broker::UserEdit;
use duolog_frontend::config::{ListenerConfig, TlsMode};
use duolog_rocketmq::proto::*;
use duolog_rocketmq::{AccessConfig, RocketmqConfig};
use duolog_security::secrets::SecretsKey;
use duolog_security::tls::{Acceptor, AcceptorOptions, Authority, ClientFiles, Connector, NODE_NAME, NodeFiles};
use duolog_simulator::{network, scenario};
use duolog_test_broker::eventually;
use duolog_types::{
    Acl, AclOperation, AclPermission, AclResourceType, PatternType, Secret, User, UserStatus, UserType,
};
use tokio::io::AsyncWriteExt;
use tokio_stream::StreamExt;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;

use crate::support::{
    Client, Credentials, Node, WAIT_MS, attempts, channel, checks, config, create_topic, delete_topic, message, millis,
    orphan, plain, receive_all, resource, signed_listener, signing, start_on,
};
use crate::telemetry::{Stream, producer};

const SECRET: &str = "a-good-secret";

fn allow(resource_type: AclResourceType, pattern: PatternType, name: &str, operation: AclOperation) -> Acl {
    Acl {
        resource_type,
        pattern,
        name: name.to_owned(),
        principal: Acl::principal_of("ann"),
        host: Acl::WILDCARD.to_owned(),
        operation,
        permission: AclPermission::Allow,
    }
}

async fn cluster<const N: usize>(access: AccessConfig) -> [Node; N] {
    cluster_with(RocketmqConfig { access, ..config() }, true).await
}

/// Node 0 leads the topics `t-1` and `secret`. Ann may write and read `t-…` and read group `g`.
async fn cluster_with<const N: usize>(config: RocketmqConfig, enforces_acls: bool) -> [Node; N] {
    let key = SecretsKey::derive("a key for tests");
    let nodes = start_on::<N>(config, &[signed_listener()], &|settings, _| {
        settings.authorization_enabled = enforces_acls;
        settings.secrets_key = Some(key.clone());
    })
    .await;
    for (name, user_type, status) in [
        ("root", UserType::Super, UserStatus::Enabled),
        ("ann", UserType::Normal, UserStatus::Enabled),
        ("gone", UserType::Super, UserStatus::Disabled),
    ] {
        let signing_secret = Some(key.encrypt(name, &Secret::new(SECRET.to_owned()).unwrap()));
        nodes[0].broker.set_user(name, Some(User { signing_secret, user_type, status, ..User::default() }));
    }
    if enforces_acls {
        create_acl(&nodes[0], allow(AclResourceType::Topic, PatternType::Prefixed, "t-", AclOperation::Write));
        create_acl(&nodes[0], allow(AclResourceType::Topic, PatternType::Prefixed, "t-", AclOperation::Read));
        create_acl(&nodes[0], allow(AclResourceType::Group, PatternType::Literal, "g", AclOperation::Read));
    }
    create_topic(&nodes, "t-1", "NORMAL", &[0]);
    create_topic(&nodes, "secret", "NORMAL", &[0]);
    nodes
}

fn create_acl(node: &Node, acl: Acl) {
    node.broker.run(node.broker.controller().create_acls(vec![acl])).remove(0).unwrap();
}

async fn send(node: &Node, credentials: Credentials, topic: &str) -> Status {
    let mut client = signing(node.port, "c@1", credentials).await;
    let request = SendMessageRequest { messages: vec![message(topic, "01A", 0)] };
    client.send_message(request).await.unwrap().into_inner().status.unwrap()
}

fn receive_request(topic: &str, group: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest {
        group: resource(group),
        message_queue: Some(MessageQueue { topic: resource(topic), id: -1, ..MessageQueue::default() }),
        batch_size: 1,
        invisible_duration: Some(prost_types::Duration { seconds: 30, nanos: 0 }),
        ..ReceiveMessageRequest::default()
    }
}

/// Receives for group `g` and returns the status and receipt handles.
async fn receive(client: &mut Client, topic: &str) -> (Status, Vec<String>) {
    let (status, messages) = receive_all(client, receive_request(topic, "g")).await;
    (status, messages.into_iter().filter_map(|message| message.system_properties.unwrap().receipt_handle).collect())
}

#[scenario]
async fn only_valid_signature_of_enabled_user_is_accepted() {
    let nodes = cluster_with::<2>(config(), false).await;
    let good = Credentials::new("ann", SECRET);
    for (credentials, code, expected) in [
        (Credentials::none(), Code::Unauthorized, "not signed"),
        (Credentials::new("ann", "another-secret"), Code::Unauthorized, "wrong secret"),
        (Credentials::new("nobody", SECRET), Code::Unauthorized, "unknown user"),
        (Credentials::new("gone", SECRET), Code::Unauthorized, "disabled"),
        (Credentials::new("gone", "another-secret"), Code::Unauthorized, "wrong secret"),
        (good.clone().at("20200101T000000Z"), Code::Unauthorized, "clocks"),
        (good.clone().at("yesterday"), Code::Unauthorized, "clocks"),
        (good.clone().with_authorization("Basic YTpi"), Code::Unauthorized, "MQv2-HMAC-SHA1"),
        (good.clone(), Code::Ok, ""),
        (Credentials::new("ann//Rocketmq", SECRET), Code::Ok, ""),
    ] {
        for (node, topic) in [(&nodes[0], "t-1"), (&nodes[1], "t-1"), (&nodes[1], "secret")] {
            let status = send(node, credentials.clone(), topic).await;
            assert_eq!(status.code(), code, "{credentials:?} {topic}: {status:?}");
            assert!(status.message.contains(expected) && !status.message.contains(SECRET), "{status:?}");
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[scenario]
async fn old_signatures_pass_when_age_check_is_disabled() {
    let access = AccessConfig { signature_age_ms_max: 0, ..AccessConfig::default() };
    let nodes = cluster::<2>(access).await;
    let old = Credentials::new("ann", SECRET).at("whenever");
    assert_eq!(send(&nodes[1], old, "t-1").await.code(), Code::Ok);
}

#[scenario]
async fn acls_authorize_topics_and_groups() {
    let nodes = cluster::<2>(AccessConfig::default()).await;
    for node in &nodes {
        check_acls(node).await;
    }
    for node in nodes {
        node.stop().await;
    }
}

async fn check_acls(node: &Node) {
    let ann = || Credentials::new("ann", SECRET);
    for (topic, code) in [("t-1", Code::Ok), ("secret", Code::Forbidden)] {
        let status = send(node, ann(), topic).await;
        assert_eq!(status.code(), code, "{topic}: {status:?}");
        assert_eq!(send(node, Credentials::new("root", SECRET), topic).await.code(), Code::Ok, "{topic}");
    }
    let mut client = signing(node.port, "c@1", ann()).await;
    for (topic, group, code) in
        [("t-1", "g", Code::Ok), ("t-1", "other", Code::Forbidden), ("secret", "g", Code::Forbidden)]
    {
        let mut items = client.receive_message(receive_request(topic, group)).await.unwrap().into_inner();
        let first = items.message().await.unwrap().unwrap().content.unwrap();
        let receive_message_response::Content::Status(status) = first else { panic!("{first:?}") };
        assert_eq!(status.code(), code, "{topic} {group}: {status:?}");
        let assigned = QueryAssignmentRequest { topic: resource(topic), group: resource(group), endpoints: None };
        let response = client.query_assignment(assigned).await.unwrap().into_inner();
        assert_eq!(response.status.unwrap().code(), code, "{topic} {group}");
    }
    for (topic, code) in [("t-1", Code::Ok), ("secret", Code::Forbidden)] {
        let route = QueryRouteRequest { topic: resource(topic), endpoints: None };
        assert_eq!(client.query_route(route).await.unwrap().into_inner().status.unwrap().code(), code);
    }
    for (group, code) in [(resource("g"), Code::Ok), (resource("other"), Code::Forbidden), (None, Code::Ok)] {
        let beat = HeartbeatRequest { group, ..HeartbeatRequest::default() };
        assert_eq!(client.heartbeat(beat).await.unwrap().into_inner().status.unwrap().code(), code);
    }
}

#[scenario]
async fn receipt_requires_permission_on_its_own_topic() {
    let nodes = cluster::<1>(AccessConfig::default()).await;
    let mut root = signing(nodes[0].port, "root@1", Credentials::new("root", SECRET)).await;
    let request = SendMessageRequest { messages: vec![message("secret", "01A", 0)] };
    assert_eq!(root.send_message(request).await.unwrap().into_inner().status.unwrap().code(), Code::Ok);
    let receipt_handle = receive(&mut root, "secret").await.1.pop().expect("a message");
    let entry = AckMessageEntry { receipt_handle, ..AckMessageEntry::default() };
    // Ann names a topic that she may read.
    let request = AckMessageRequest { group: resource("g"), topic: resource("t-1"), entries: vec![entry] };
    let mut ann = signing(nodes[0].port, "ann@1", Credentials::new("ann", SECRET)).await;
    let rejected = ann.ack_message(request.clone()).await.unwrap().into_inner().status.unwrap();
    assert_eq!(rejected.code(), Code::Forbidden, "{rejected:?}");
    assert!(rejected.message.contains("secret") && rejected.message.contains("READ"), "{rejected:?}");
    assert_eq!(root.ack_message(request).await.unwrap().into_inner().status.unwrap().code(), Code::Ok);
}

/// Clients retry the acknowledgement forever if they get a topic error instead.
#[scenario]
async fn receipt_of_deleted_topic_is_invalid_with_authentication() {
    let nodes = cluster::<1>(AccessConfig::default()).await;
    let credentials = Credentials::new("ann", SECRET);
    assert_eq!(send(&nodes[0], credentials.clone(), "t-1").await.code(), Code::Ok);
    let mut ann = signing(nodes[0].port, "ann@1", credentials).await;
    let receipt_handle = receive(&mut ann, "t-1").await.1.pop().expect("a message");
    delete_topic(&nodes[0].broker, "t-1");
    let entries = vec![AckMessageEntry { receipt_handle: receipt_handle.clone(), ..AckMessageEntry::default() }];
    let request = AckMessageRequest { group: resource("g"), topic: resource("t-1"), entries };
    let rejected = ann.ack_message(request).await.unwrap().into_inner().status.unwrap();
    assert_eq!(rejected.code(), Code::InvalidReceiptHandle, "{rejected:?}");
    let dead = ForwardMessageToDeadLetterQueueRequest {
        group: resource("g"),
        topic: resource("t-1"),
        receipt_handle,
        ..ForwardMessageToDeadLetterQueueRequest::default()
    };
    let dead_lettered = ann.forward_message_to_dead_letter_queue(dead).await.unwrap().into_inner().status.unwrap();
    assert_eq!(dead_lettered.code(), Code::Ok, "{dead_lettered:?}");
}

#[scenario]
async fn user_deleted_during_long_poll_gets_no_message() {
    let nodes = cluster::<1>(AccessConfig::default()).await;
    let mut ann = signing(nodes[0].port, "ann@1", Credentials::new("ann", SECRET)).await;
    let waiting = tokio::spawn(async move { receive(&mut ann, "t-1").await });
    eventually("the poll waits", || nodes[0].requests("ReceiveMessage") == 1).await;
    // Permissions are not checked again after shorter waits.
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes[0].broker.set_user("ann", None);
    let credentials = Credentials::new("root", SECRET);
    assert_eq!(send(&nodes[0], credentials.clone(), "t-1").await.code(), Code::Ok);
    let (status, receipts) = waiting.await.unwrap();
    assert_eq!((status.code(), receipts.len()), (Code::Unauthorized, 0), "{status:?}");
    let mut root = signing(nodes[0].port, "root@1", credentials).await;
    let (status, receipts) = receive(&mut root, "t-1").await;
    assert_eq!((status.code(), receipts.len()), (Code::Ok, 1), "{status:?}");
}

#[scenario]
async fn one_user_cannot_take_all_client_slots() {
    let config = RocketmqConfig { clients_max: 10, ..config() };
    let nodes = cluster_with::<1>(config, true).await;
    let beat = async |user: &str, id: &str| {
        let mut client = signing(nodes[0].port, id, Credentials::new(user, SECRET)).await;
        client.heartbeat(HeartbeatRequest::default()).await.unwrap().into_inner().status.unwrap()
    };
    for i in 0..10 {
        let expected = if i < 5 { Code::Ok } else { Code::TooManyRequests };
        assert_eq!(beat("ann", &format!("c@{i}")).await.code(), expected, "client {i}");
    }
    assert_eq!(beat("ann", "c@0").await.code(), Code::Ok, "it is known");
    assert_eq!(beat("root", "c@1").await.code(), Code::Ok);
    let rejected = beat("root", &"x".repeat(256)).await;
    assert_eq!(rejected.code(), Code::BadRequest);
    assert!(rejected.message.contains("expected at most 255"), "{rejected:?}");
}

#[scenario]
async fn user_cannot_impersonate_another_users_client() {
    let [node] = cluster_with::<1>(config(), false).await;
    assert_eq!(send(&node, Credentials::new("ann", SECRET), "t-1").await.code(), Code::Ok);
    let request = |group: &str, wait_ms: u64| ReceiveMessageRequest {
        auto_renew: true,
        invisible_duration: millis(1),
        long_polling_timeout: millis(wait_ms),
        ..receive_request("t-1", group)
    };
    let mut ann = signing(node.port, "c@1", Credentials::new("ann", SECRET)).await;
    let mut root = signing(node.port, "c@1", Credentials::new("root", SECRET)).await;
    for (client, group) in [(&mut ann, "of-ann"), (&mut root, "of-root")] {
        assert_eq!(attempts(&receive_all(client, request(group, WAIT_MS)).await.1), [1]);
        let beat = client.heartbeat(HeartbeatRequest::default()).await.unwrap().into_inner();
        assert_eq!(beat.status.unwrap().code(), Code::Ok);
    }
    // Both messages are renewed, and a termination releases only that of its own user.
    root.notify_client_termination(NotifyClientTerminationRequest::default()).await.unwrap();
    assert_eq!(attempts(&receive_all(&mut root, request("of-root", WAIT_MS)).await.1), [2]);
    assert_eq!(receive_all(&mut ann, request("of-ann", 1)).await.0.code(), Code::MessageNotFound);
    node.broker.run(node.broker.pop().release("ann/c@1"));
    assert_eq!(attempts(&receive_all(&mut ann, request("of-ann", WAIT_MS)).await.1), [2]);
}

#[scenario]
async fn forwarded_marker_grants_no_permission() {
    let nodes = cluster::<1>(AccessConfig::default()).await;
    let mut client = plain(nodes[0].port, "c@1").await;
    let mut request = tonic::Request::new(SendMessageRequest { messages: vec![message("t-1", "01A", 0)] });
    request.metadata_mut().insert("x-duolog-forwarded", "1".parse().unwrap());
    let status = client.send_message(request).await.unwrap().into_inner().status.unwrap();
    assert_eq!(status.code(), Code::Unauthorized);
    let mut ann = signing(nodes[0].port, "c@1", Credentials::new("ann", SECRET)).await;
    let mut request = tonic::Request::new(SendMessageRequest { messages: vec![message("secret", "01A", 0)] });
    let metadata: &mut MetadataMap = request.metadata_mut();
    metadata.insert("x-duolog-forwarded", "1".parse().unwrap());
    let status = ann.send_message(request).await.unwrap().into_inner().status.unwrap();
    assert_eq!(status.code(), Code::Forbidden);
}

#[scenario]
async fn telemetry_is_authenticated_like_other_rpcs() {
    let nodes = cluster::<1>(AccessConfig::default()).await;
    for (credentials, topic, code) in [
        (Credentials::none(), "t-1", Code::Unauthorized),
        (Credentials::new("ann", SECRET), "secret", Code::Forbidden),
        (Credentials::new("ann", SECRET), "t-1", Code::Ok),
    ] {
        let mut client = signing(nodes[0].port, "c@1", credentials).await;
        let client_settings =
            TelemetryCommand { status: None, command: Some(telemetry_command::Command::Settings(producer(&[topic]))) };
        let commands = tokio_stream::iter([client_settings]).chain(tokio_stream::pending());
        let response = client.telemetry(commands).await.unwrap().into_inner().message().await.unwrap().unwrap();
        assert_eq!(response.status.unwrap().code(), code, "{topic}");
        assert_eq!(response.command.is_some(), code == Code::Ok);
    }
}

#[scenario]
async fn a_user_that_is_disabled_loses_its_stream() {
    let nodes = cluster::<1>(AccessConfig { stream_check_interval_ms: 50, ..AccessConfig::default() }).await;
    let mut client = signing(nodes[0].port, "c@1", Credentials::new("ann", SECRET)).await;
    let mut stream = Stream::open(&mut client).await;
    let silent = tokio::time::timeout(std::time::Duration::from_millis(300), stream.next()).await;
    assert!(silent.is_err(), "no command while authorized: {silent:?}");
    let disable = UserEdit { status: Some(UserStatus::Disabled), ..UserEdit::default() };
    nodes[0].broker.run(nodes[0].broker.controller().alter_user("ann", disable)).unwrap();
    // Commands that the node ignores must not postpone the check.
    let to_node = stream.to_node.clone();
    tokio::spawn(async move {
        while to_node.send(TelemetryCommand::default()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    assert_eq!(stream.next().await.unwrap().status.unwrap().code(), Code::Unauthorized);
    assert!(stream.next().await.is_none(), "the stream ends");
}

/// The stream stays open, because its permissions are checked rarely.
#[scenario]
async fn producer_with_revoked_permission_gets_no_checks() {
    let [node] = cluster::<1>(AccessConfig { stream_check_interval_ms: 3_600_000, ..AccessConfig::default() }).await;
    let broker = &node.broker;
    broker.grant("ann", AclResourceType::Topic, "secret", AclOperation::Write);
    let mut client = signing(node.port, "p@1", Credentials::new("ann", SECRET)).await;
    let mut stream = Stream::open(&mut client).await;
    assert_eq!(stream.exchange(producer(&["secret", "t-1"])).await.status.unwrap().code(), Code::Ok);
    let allowed = orphan(broker, "secret", &[]);
    assert_eq!(stream.next_check().await.message.unwrap().topic, resource("secret"));
    broker.revoke("secret");
    broker.grant("ann", AclResourceType::Topic, "secret", AclOperation::Read);
    let (denied, later) = (orphan(broker, "secret", &[]), orphan(broker, "t-1", &[]));
    assert_eq!(stream.next_check().await.message.unwrap().topic, resource("t-1"));
    eventually("the later check is recorded", || checks(broker, later) == Some(1)).await;
    assert_eq!((checks(broker, allowed), checks(broker, denied)), (Some(1), Some(0)));
}

#[scenario]
async fn every_rpc_requires_a_signature() {
    let nodes = cluster::<1>(AccessConfig::default()).await;
    let proto = include_str!("../../proto/apache/rocketmq/v2/service.proto");
    for rpc in proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()) {
        let mut grpc = tonic::client::Grpc::new(channel(nodes[0].port).await);
        let mut request = tonic::Request::new(());
        request.metadata_mut().insert("x-mq-client-id", "c@1".parse().unwrap());
        let path = format!("/apache.rocketmq.v2.MessagingService/{rpc}").parse().unwrap();
        // The status is the first field of every response.
        let codec = tonic_prost::ProstCodec::<(), HeartbeatResponse>::default();
        grpc.ready().await.unwrap();
        let first = grpc.server_streaming(request, path, codec).await.unwrap().into_inner().message().await;
        assert_eq!(first.unwrap().unwrap().status.unwrap().code(), Code::Unauthorized, "{rpc}");
    }
}

#[scenario]
async fn only_a_connection_without_a_valid_signature_is_closed() {
    let nodes = cluster_with::<1>(RocketmqConfig { handshake_timeout_ms: 2_000, ..config() }, true).await;
    let mut ann = signing(nodes[0].port, "c@1", Credentials::new("ann", SECRET)).await;
    let mut stream = Stream::open(&mut ann).await;
    let mut unauthenticated = signing(nodes[0].port, "c@1", Credentials::new("ann", "another-secret")).await;
    unauthenticated.heartbeat(HeartbeatRequest::default()).await.unwrap();
    eventually("the later connection is closed", || nodes[0].metrics.connections() == 1).await;
    assert_eq!(stream.exchange(producer(&["t-1"])).await.status.unwrap().code(), Code::Ok);
}

/// The default listener would demand a signature, and the ACL does not allow the forwarding node's address.
#[scenario]
async fn session_is_forwarded() {
    let listeners = [
        signed_listener(),
        ListenerConfig { name: "balanced".into(), proxy_protocol: true, ..ListenerConfig::default() },
    ];
    let nodes = start_on::<2>(config(), &listeners, &|settings, _| settings.authorization_enabled = true).await;
    let write = allow(AclResourceType::Topic, PatternType::Literal, "t-1", AclOperation::Write);
    create_acl(&nodes[0], Acl { principal: Acl::principal_of("ANONYMOUS"), host: "192.0.2.0/29".to_owned(), ..write });
    create_topic(&nodes, "t-1", "NORMAL", &[0]);
    let port = nodes[1].ports[1];
    for (host, code) in [("192.0.2.7", Code::Ok), ("192.0.2.8", Code::Forbidden)] {
        let connect = tower::service_fn(move |_| async move {
            let mut tcp = network().connect("127.0.0.1", port).await?;
            tcp.write_all(format!("PROXY TCP4 {host} 127.0.0.1 1 2\r\n").as_bytes()).await?;
            std::io::Result::Ok(hyper_util::rt::TokioIo::new(tcp))
        });
        let channel = Endpoint::from_static("http://balancer").connect_with_connector_lazy(connect);
        let mut request = tonic::Request::new(SendMessageRequest { messages: vec![message("t-1", "01A", 0)] });
        request.metadata_mut().insert("x-mq-client-id", "c@1".parse().unwrap());
        let response = messaging_service_client::MessagingServiceClient::new(channel).send_message(request).await;
        assert_eq!(response.unwrap().into_inner().status.unwrap().code(), code, "{host}");
    }
    assert_eq!(nodes[0].broker.log_end("t-1", 0), 1);
}

#[scenario]
async fn certificate_of_a_disabled_user_is_rejected_without_acls() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::generate("test", 1).unwrap();
    let (authority, ca) = (Authority::open(&ca).unwrap(), ca.write(dir.path(), "ca").unwrap().chain);
    let certificate = authority.issue_node(NODE_NAME, &[], 1).unwrap().write(dir.path(), "node").unwrap();
    let files = NodeFiles { certificate, client_ca: ca.clone(), ca: ca.clone(), node_name: NODE_NAME.to_owned() };
    let options = AcceptorOptions { http2: true, user_certificates: true, ..Default::default() };
    let listener =
        ListenerConfig { tls: TlsMode::Required(Acceptor::new(&files, options).unwrap()), ..ListenerConfig::default() };
    let nodes = start_on::<1>(config(), &[listener], &|_, _| {}).await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let certificate = Some(authority.issue_user("ann", 1).unwrap().write(dir.path(), "ann").unwrap());
    let tls = Connector::for_client(&ClientFiles { ca: Some(ca), certificate, node_name: None }, true).unwrap();
    let port = nodes[0].port;
    let connect = tower::service_fn(move |_| {
        let tls = tls.clone();
        async move {
            tls.connect(NODE_NAME, network().connect("127.0.0.1", port).await?).await.map(hyper_util::rt::TokioIo::new)
        }
    });
    let channel = Endpoint::from_static("http://node").connect_with_connector_lazy(connect);
    for (status, code) in [(User::default().status, Code::Ok), (UserStatus::Disabled, Code::Unauthorized)] {
        nodes[0].broker.set_user("ann", Some(User { status, ..User::default() }));
        let mut request = tonic::Request::new(SendMessageRequest { messages: vec![message("t", "01A", 0)] });
        request.metadata_mut().insert("x-mq-client-id", "c@1".parse().unwrap());
        let response =
            messaging_service_client::MessagingServiceClient::new(channel.clone()).send_message(request).await;
        assert_eq!(response.unwrap().into_inner().status.unwrap().code(), code);
    }
}

#[scenario]
async fn send_needs_permission_for_each_light_message_queue() {
    let [node] = cluster::<1>(AccessConfig::default()).await;
    create_acl(&node, allow(AclResourceType::Topic, PatternType::Literal, "%LMQ%a", AclOperation::Write));
    let mut client = signing(node.port, "c@1", Credentials::new("ann", SECRET)).await;
    for (queues, expected) in [("%LMQ%a,%LMQ%b", Code::Forbidden), ("%LMQ%a", Code::Ok)] {
        let user_properties = [("INNER_MULTI_DISPATCH".to_owned(), queues.to_owned())].into();
        let request = SendMessageRequest { messages: vec![Message { user_properties, ..message("t-1", "01A", 0) }] };
        assert_eq!(client.send_message(request).await.unwrap().into_inner().status.unwrap().code(), expected);
    }
}
