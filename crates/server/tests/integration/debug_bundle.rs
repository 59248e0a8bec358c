//! `duolog debug bundle`, the events, the log level and the effective config, against real nodes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::process::{Output, Stdio};

use flate2::read::GzDecoder;
use serde_json::Value;

use crate::common::{Cluster, Layout, command, duolog, wait_for};

/// Every value that must not be in a bundle contains this.
const MARK: &str = "classified";
const ADMIN: [&str; 2] = ["admin", "classified-password"];
const TABLES: &str = r#"
[bucket.options]
access_key_id = "classified-id"
secret_access_key = "classified-access-key"
endpoint = "https://user:classified@store"
[auth]
authentication_enabled = true
authorization_enabled = true
init_user = "admin"
init_user_password = "classified-password"
init_user_secret = "classified-secret"
secrets_key = "classified-0123456789abcdef0123456789"
oauth_jwks_url = "http://127.0.0.1:1/keys?token=classified"
oauth_issuer = "issuer"
oauth_audience = "duolog"
"#;

fn run(cluster: &Cluster, [user, password]: [&str; 2], arguments: &[&str], input: &str) -> Output {
    let mut command = command();
    command.args(arguments).args(["--username", user, "--password", password, "--allow-cleartext-password"]);
    command.args(["-b", &format!("127.0.0.1:{}", cluster.node(0).ports.http)]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// The files of a new bundle, by their path below its directory.
fn bundle(cluster: &Cluster, login: [&str; 2]) -> BTreeMap<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("bundle.tar.gz");
    let output = run(cluster, login, &["debug", "bundle", "--file", path.to_str().unwrap()], "");
    assert!(output.status.success(), "{output:?}");
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).unwrap()));
    let mut files = BTreeMap::new();
    for entry in archive.entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        let path = entry.path().unwrap().display().to_string();
        files.insert(path.split_once('/').unwrap().1.to_owned(), text);
    }
    files
}

fn is_missing(files: &BTreeMap<String, String>, part: &str) -> bool {
    let manifest: Value = serde_json::from_str(&files["manifest.json"]).unwrap();
    manifest["missing"].as_array().unwrap().iter().any(|missing| missing["part"] == part)
}

#[test]
fn bundle_has_every_reachable_node_and_no_secret() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: TABLES });
    for (arguments, input) in [
        ("topic create orders --config retention.ms=86400123", ""),
        ("produce orders --key-separator : --header source=classified", "classified-key:classified-value\n"),
        ("user create ann --password-stdin", "classified-too\n"),
    ] {
        let output = run(&cluster, ADMIN, &arguments.split(' ').collect::<Vec<_>>(), input);
        assert!(output.status.success(), "{output:?}");
    }
    wait_for("an audit event", || (0..3).any(|id| cluster.node(id).output().contains("change made")));

    let files = bundle(&cluster, ADMIN);
    for (name, text) in &files {
        assert!(!text.contains(MARK) && !text.contains("change made"), "{name}: {text}");
    }
    for id in 0..3 {
        let file = |name: &str| files[&format!("node-{id}/{name}")].as_str();
        let config: toml::Value = toml::from_str(file("config.toml")).unwrap();
        assert_eq!(config["node_id"].as_integer(), Some(id));
        assert_eq!(config["auth"]["secrets_key"].as_str(), Some("(hidden)"));
        assert!(config["raft"]["heartbeat_interval_ms"].is_integer(), "defaults are included");
        assert!(
            file("log.txt").contains("node started") && file("metrics.txt").contains("duolog_node_disk_free_bytes")
        );
        let node: Value = serde_json::from_str(file("node.json")).unwrap();
        assert!(node["host"]["kernel"].is_string() && node["host"]["memory_total_bytes"].is_u64(), "{node}");
    }
    assert!(files["topic-configs.json"].contains("86400123"));
    assert!(files["losses.json"].contains("unknown_broker_groups"));

    let files = bundle(&cluster, ["ann", "classified-too"]);
    assert!(is_missing(&files, "cluster.json") && files.keys().all(|name| !name.starts_with("node-")), "{files:?}");

    let grant: Vec<_> = "acl create --user ann --cluster --operation describe".split(' ').collect();
    assert!(run(&cluster, ADMIN, &grant, "").status.success());
    let output = run(&cluster, ["ann", "classified-too"], &["cluster", "events", "--since", "1h"], "");
    let events = String::from_utf8_lossy(&output.stdout);
    assert!(events.contains("node 0 started") && !events.contains("orders"), "{output:?}");

    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    let files = bundle(&cluster, ADMIN);
    assert!(files.contains_key("node-0/log.txt") && files.contains_key("cluster.json"), "{:?}", files.keys());
    assert!(is_missing(&files, "node-1") && is_missing(&files, "node-2"), "{}", files["manifest.json"]);
    assert!(files["events.json"].contains("86400123") && is_missing(&files, "events.json"));

    assert!(cluster.node_mut(0).terminate().success());
    let output = duolog(&["cluster", "events", "--data-dir", cluster.node(0).data().to_str().unwrap()]);
    let events = String::from_utf8_lossy(&output.stdout);
    assert!(
        events.contains("retention.ms: (not set) -> 86400123") && events.contains("node 0 shut down"),
        "{output:?}"
    );
}

#[test]
fn operator_reads_the_config_finds_a_rejected_client_and_changes_the_log_level() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: TABLES });
    let run_line =
        |login: [&str; 2], line: &str, input: &str| run(&cluster, login, &line.split(' ').collect::<Vec<_>>(), input);
    let admin = |line: &str, input: &str| {
        let output = run_line(ADMIN, line, input);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let has_line =
        |words: &[&str]| cluster.node(0).output().lines().any(|line| words.iter().all(|word| line.contains(word)));

    admin("topic create small --config max.message.bytes=1024", "");
    let config = admin("cluster config --id 0 --all --output json", "");
    assert!(config.contains("auth.secrets_key") && !config.contains(MARK), "{config}");

    let large: String = (0..5_000_u32).map(|number| number.to_string()).collect();
    assert!(!run_line(ADMIN, "produce small", &large).status.success());
    wait_for("the rejection", || has_line(&["request rejected", "MessageTooLarge", "user=\"admin\""]));

    admin("user create ann --password-stdin", "classified-too\n");
    assert!(!run_line(["ann", "classified-too"], "cluster log-level debug --id 0", "").status.success());
    assert!(!run_line(ADMIN, "cluster log-level debug --for 2d", "").status.success());
    admin("cluster log-level error", "");
    wait_for("the audit event", || has_line(&["change made", "log level of node 0 to error"]));

    assert!(admin("cluster log-level debug", "").contains("debug"));
    let mut http = std::net::TcpStream::connect(("127.0.0.1", cluster.node(0).ports.http)).unwrap();
    http.write_all(b"\0\r\n\r\n").unwrap();
    wait_for("a debug line", || has_line(&["DEBUG", "HTTP connection closed"]));
}
