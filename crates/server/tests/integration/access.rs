//! Users and ACLs on a real node: created with the CLI, enforced on signed RocketMQ requests, listed through Kafka's
//! API.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use crate::cli::Commands;
use crate::common::{Cluster, Layout, wait_for};
use duolog_rocketmq::proto::messaging_service_client::MessagingServiceClient;
use duolog_rocketmq::proto::{Code, Message, Resource, SendMessageRequest, Status, SystemProperties};
use ring::hmac;
use serde_json::json;
use tonic::transport::Endpoint;

const ADMIN_SECRET: &str = "the-first-secret";
const ADMIN_PASSWORD: &str = "the-first-password";
const TABLES: &str = "[auth]\nauthentication_enabled = true\nauthorization_enabled = true\ninit_user = \"admin\"\n\
                      init_user_password = \"the-first-password\"\ninit_user_secret = \"the-first-secret\"\n\
                      secrets_key = \"0123456789abcdef0123456789abcdef\"\n";

/// The current time in the Java client's format.
fn date_time() -> String {
    let output = Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn sign(user: &str, secret: &str, date_time: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let digits = hmac::sign(&key, date_time.as_bytes());
    let hex: String = digits.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
    format!("MQv2-HMAC-SHA1 Credential={user}, SignedHeaders=x-mq-date-time, Signature={hex}")
}

fn send(cluster: &Cluster, proof: Option<(&str, &str)>, topic: &str) -> Status {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let address = format!("http://127.0.0.1:{}", cluster.node(0).ports.rocketmq);
        let channel = Endpoint::from_shared(address).unwrap().connect().await.unwrap();
        let message = Message {
            topic: Some(Resource { resource_namespace: String::new(), name: topic.to_owned() }),
            system_properties: Some(SystemProperties { message_id: "01A".to_owned(), ..SystemProperties::default() }),
            body: "body".into(),
            ..Message::default()
        };
        let mut request = tonic::Request::new(SendMessageRequest { messages: vec![message] });
        request.metadata_mut().insert("x-mq-client-id", "c@1".parse().unwrap());
        if let Some((user, secret)) = proof {
            let date_time = date_time();
            request.metadata_mut().insert("authorization", sign(user, secret, &date_time).parse().unwrap());
            request.metadata_mut().insert("x-mq-date-time", date_time.parse().unwrap());
        }
        let response = MessagingServiceClient::new(channel).send_message(request).await.unwrap();
        response.into_inner().status.unwrap()
    })
}

#[test]
fn address_ranges_apply_on_the_grpc_and_http_ports() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: TABLES });
    let node = cluster.node(0);
    let commands = Commands::of(&cluster).with_login("admin", ADMIN_PASSWORD);
    let run = |line: &str| commands.run(&Vec::from_iter(line.split(' ')));
    let fails = |line: &str| commands.fails(&Vec::from_iter(line.split(' ')));
    run("topic create t");
    run("user create shop --new-password a-good-password --secret a-good-secret");
    let rule = "acl create --user shop --operation all --topic t --cluster --host";
    for (change, is_allowed) in [
        (format!("{rule} ::/0"), false),
        (format!("{rule} 127.0.0.0/8"), true),
        (format!("{rule} 127.0.0.0/30 --deny"), false),
        ("acl delete --host 127.0.0.0/30 --yes".to_owned(), true),
    ] {
        run(&change);
        let grpc = send(&cluster, Some(("shop", "a-good-secret")), "t").code();
        let http = crate::login::http_on(node.ports.http, None, "shop:a-good-password", "GET /api/v1/users", "").0;
        assert_eq!((grpc, http), if is_allowed { (Code::Ok, 200) } else { (Code::Forbidden, 403) }, "{change}");
    }
    assert!(fails(&format!("{rule} localhost --deny")).contains("a range such as"));
    assert!(fails("acl create --user shop --operation write --cluster --deny").contains("no effect"));
}

#[test]
fn cli_creates_and_deletes_users_and_acls() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: TABLES });
    let commands = Commands::of(&cluster).with_login("admin", ADMIN_PASSWORD);
    for topic in ["orders-eu", "salaries"] {
        commands.run(&["topic", "create", topic, "--partitions", "1"]);
    }
    let code = |proof: Option<(&str, &str)>, topic: &str| send(&cluster, proof, topic).code();
    let admin = Some(("admin", ADMIN_SECRET));
    wait_for("the first super user", || code(admin, "salaries") == Code::Ok);
    assert_eq!(code(None, "salaries"), Code::Unauthorized);

    let shop = Some(("shop", "a-good-secret"));
    assert_eq!(code(shop, "orders-eu"), Code::Unauthorized);
    commands.run(&["user", "create", "shop", "--secret", "a-good-secret"]);
    assert!(commands.fails(&["user", "create", "shop", "--secret", "a-good-secret"]).contains("already"));
    assert_eq!(
        (code(shop, "orders-eu"), code(Some(("shop", "bad-secret")), "orders-eu")),
        (Code::Forbidden, Code::Unauthorized)
    );

    commands.run(&["acl", "create", "--user", "shop", "--operation", "write", "--topic", "orders-", "--prefixed"]);
    assert_eq!((code(shop, "orders-eu"), code(shop, "salaries")), (Code::Ok, Code::Forbidden));
    let rule = json!([{
        "resource_type": "topic", "pattern": "prefixed", "name": "orders-", "principal": "User:shop", "host": "*",
        "operation": "write", "permission": "allow"
    }]);
    assert_eq!(commands.json(&["acl", "list", "--topic", "orders-eu", "--matching"]), rule);
    assert_eq!(commands.json(&["acl", "list", "--topic", "orders-eu"]), json!([]));
    commands.run(&["acl", "create", "--user", "*", "--operation", "all", "--topic", "orders-eu", "--deny"]);
    let rejected = send(&cluster, shop, "orders-eu");
    assert_eq!(rejected.code(), Code::Forbidden);
    assert!(rejected.message.contains("shop") && rejected.message.contains("WRITE"), "{rejected:?}");
    assert_eq!(code(admin, "orders-eu"), Code::Ok, "super users are not denied anything");
    commands.run(&["acl", "delete", "--user", "*", "--yes"]);
    assert_eq!(code(shop, "orders-eu"), Code::Ok);

    let users = commands.json(&["user", "list"]);
    let expected = json!([
        {"name": "admin", "type": "super", "status": "enabled", "acls": 0,
         "credentials": ["SCRAM-SHA-256", "SCRAM-SHA-512", "signing-secret"]},
        {"name": "shop", "type": "normal", "status": "enabled", "acls": 1, "credentials": ["signing-secret"]}
    ]);
    assert_eq!(users, expected);
    commands.run(&["user", "alter", "shop", "--status", "disabled"]);
    assert_eq!(code(shop, "orders-eu"), Code::Unauthorized);
    commands.run(&["user", "alter", "shop", "--status", "enabled", "--secret", "another-secret"]);
    assert_eq!(
        (code(shop, "orders-eu"), code(Some(("shop", "another-secret")), "orders-eu")),
        (Code::Unauthorized, Code::Ok)
    );
    commands.run(&["user", "delete", "shop", "--yes"]);
    assert!(commands.fails(&["user", "describe", "shop"]).contains("no user"));
    assert_eq!(commands.json(&["acl", "list"]), json!([]), "the rules go with the user");
    for secret in [ADMIN_PASSWORD, ADMIN_SECRET, "a-good-secret", "another-secret"] {
        assert!(!cluster.node(0).output().contains(secret), "a secret was logged");
    }
}

#[test]
fn users_survive_restart_and_bootstrap_user_is_created_once() {
    let mut cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: TABLES });
    let commands = Commands::of(&cluster).with_login("admin", ADMIN_PASSWORD);
    commands.run(&["topic", "create", "t", "--partitions", "1"]);
    wait_for("the first super user", || send(&cluster, Some(("admin", ADMIN_SECRET)), "t").code() == Code::Ok);
    for change in [
        &["delete", "admin", "--yes"][..],
        &["alter", "admin", "--status", "disabled"],
        &["alter", "admin", "--type", "normal"],
    ] {
        assert!(commands.fails(&[&["user"], change].concat()).contains("the only enabled super user"));
    }
    commands.run(&["user", "create", "root", "--type", "super", "--secret", "a-good-secret", "--new-password", "p"]);
    commands.run(&["user", "delete", "admin", "--yes"]);
    cluster.node_mut(0).kill();
    cluster.node_mut(0).start();
    cluster.wait_ready();
    assert_eq!(send(&cluster, Some(("root", "a-good-secret")), "t").code(), Code::Ok);
    assert_eq!(send(&cluster, Some(("admin", ADMIN_SECRET)), "t").code(), Code::Unauthorized);

    cluster.node_mut(0).kill();
    cluster.node(0).configure(&TABLES.replace("0123", "3210"));
    cluster.node_mut(0).start();
    cluster.wait_ready();
    let rejected = send(&cluster, Some(("root", "a-good-secret")), "t");
    assert!(rejected.message.contains("auth.secrets_key"), "{rejected:?}");
    Commands::of(&cluster).with_login("root", "p").run(&["user", "alter", "root", "--secret", "a-good-secret"]);
    assert_eq!(send(&cluster, Some(("root", "a-good-secret")), "t").code(), Code::Ok);
}

#[test]
fn super_user_recovers_at_a_survivor_that_has_crashed() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: TABLES });
    let commands = Commands::of(&cluster).with_login("admin", ADMIN_PASSWORD);
    commands.run(&["topic", "create", "kept-topic", "--partitions", "1"]);
    // The table files of later flushes show that the one with the user and the topic has ended.
    let state_dir = cluster.node(0).data().join("groups/0/state/db-1");
    let newest_table = || {
        let paths = std::fs::read_dir(&state_dir).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension() == Some("sst".as_ref())).max()
    };
    for number in 0..3 {
        let before = newest_table();
        commands.run(&["topic", "create", &format!("later-{number}"), "--partitions", "1"]);
        wait_for("the catalog is flushed", || newest_table() > before);
    }
    (0..3).for_each(|id| cluster.node_mut(id).kill());
    cluster.node_mut(0).start();
    let commands = Commands::of(&cluster).with_login("admin", ADMIN_PASSWORD);
    wait_for("the survivor accepts the login", || commands.output(&["cluster", "recover"]).status.success());
    assert!(commands.run(&["cluster", "recover"]).contains("kept-topic [0]"));
    commands.run(&["cluster", "recover", "--lost", "1,2", "--accept-loss", "--yes"]);
    commands.run(&["cluster", "expiry", "resume", "--yes"]);
}

/// The status line of the response.
fn create_user(cluster: &Cluster, name: &str, header: &str) -> String {
    let body = r#"{"type":"super"}"#;
    let length = body.len();
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(0).ports.http)).unwrap();
    let head = format!("POST /api/v1/users/{name} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{header}");
    stream.write_all(format!("{head}Content-Length: {length}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.lines().next().unwrap().to_owned()
}

/// Any web page can make an operator's browser send this request, without a CORS preflight.
#[test]
fn cross_origin_request_cannot_create_users() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    for origin in ["http://evil.example", "null"] {
        let response = create_user(&cluster, "eve", &format!("Origin: {origin}\r\nContent-Type: text/plain\r\n"));
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    }
    let response = create_user(&cluster, "operator", "");
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    let expected = json!([{"name": "operator", "type": "super", "status": "enabled", "credentials": [], "acls": 0}]);
    assert_eq!(Commands::of(&cluster).json(&["user", "list"]), expected);
}

#[test]
fn invalid_certificate_is_reported_at_startup() {
    let mut cluster = Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let path = cluster.node(0).config();
    let text = std::fs::read_to_string(&path).unwrap();
    let tls = "[tls]\ncertificate_path = '/nowhere/chain.pem'\nkey_path = '/nowhere/key.pem'\nca_path = '/nowhere/ca.pem'\n[listen]";
    std::fs::write(&path, text.replace("[listen]", tls)).unwrap();
    cluster.node_mut(0).start();
    assert_eq!(cluster.node_mut(0).wait_for_end().code(), Some(78));
    let output = cluster.node(0).output();
    assert!(output.contains("/nowhere/chain.pem") && output.contains("cannot be read"), "{output}");
}
