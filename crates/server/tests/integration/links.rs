//! `duolog link` between two real clusters, with TLS and SCRAM at the source. No output and no file may have a secret.

use std::fs::{self, File};
use std::io::Read;
use std::process::Stdio;

use duolog_security::tls::{Authority, ClientFiles, NODE_NAME};
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{Cluster, Layout, assert_no_debug_format, command, wait_for};
use crate::login::{holds, http_on};
use crate::monitoring::unserved;

const TABLES: &str = "[auth]\nauthentication_enabled = true\nauthorization_enabled = true\npublic_metrics = true\n\
                      init_user = \"admin\"\ninit_user_password = \"p\"\nsecrets_key = \"0123456789abcdef0123456789abcdef\"\n";
/// Every password for the source contains this.
const MARK: &str = "classified";
/// `keystore` has both the key and the certificate.
const SECURITY: &str = "--source-tls-ca ca --source-tls-cert keystore --source-tls-key keystore \
                        --source-username copier --source-password-file password";

struct Sites {
    source: Cluster,
    target: Cluster,
    /// The working directory of the commands.
    dir: TempDir,
    secrets: [String; 2],
}

impl Sites {
    /// The source has three records in `orders`, an empty topic `spare` and the user `copier`.
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::generate("test", 1).unwrap();
        let (authority, ca) = (Authority::open(&ca).unwrap(), ca.write(dir.path(), "root").unwrap().chain);
        let own =
            authority.issue_node(NODE_NAME, &["127.0.0.1".to_owned()], 1).unwrap().write(dir.path(), "node").unwrap();
        let user = authority.issue_user("copier", 1).unwrap().write(dir.path(), "copier").unwrap();
        let [key, chain, trusted] = [&user.key, &user.chain, &ca].map(|path| fs::read_to_string(path).unwrap());
        for (name, text) in [
            ("ca", trusted),
            ("keystore", format!("{key}{chain}")),
            ("password", format!("{MARK}-right\n")),
            ("wrong", format!("{MARK}-wrong\n")),
            ("input", "a\nb\nc\n".to_owned()),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let mut source = Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "" });
        source.node(0).configure(&format!(
            "{TABLES}[tls]\ncertificate_path = {:?}\nkey_path = {:?}\nca_path = {ca:?}\n",
            own.chain, own.key
        ));
        source.node_mut(0).start();
        let target = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: TABLES });
        let tls = ClientFiles { ca: Some(ca), ..ClientFiles::default() };
        wait_for("the source is ready", || {
            http_on(source.node(0).ports.http, Some(&tls), "", "GET /health", "").0 == 200
        });
        let sites = Self { source, target, dir, secrets: [MARK, key.lines().nth(1).unwrap()].map(str::to_owned) };
        sites.at_source(&format!("user create copier --type super --new-password {MARK}-right"));
        for line in ["topic create orders -p 1", "topic create spare -p 1", "produce orders"] {
            sites.at_source(line);
        }
        sites
    }

    /// Returns standard output, and after a failure also standard error.
    #[track_caller]
    fn run(&self, line: &str, exit_code: i32) -> String {
        let input = Stdio::from(File::open(self.dir.path().join("input")).unwrap());
        let mut command = command();
        command.env("DUOLOG_CLIENT_USERNAME", "admin").env("DUOLOG_CLIENT_PASSWORD", "p");
        let output = command.args(line.split(' ')).current_dir(&self.dir).stdin(input).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let all = format!("{stdout}{stderr}");
        assert_eq!(output.status.code(), Some(exit_code), "{line}: {all}");
        assert_no_debug_format(&all);
        self.assert_no_secret(&all);
        if exit_code == 0 { stdout } else { all }
    }

    #[track_caller]
    fn at_source(&self, line: &str) {
        self.run(&format!("{line} --tls-ca ca -b {}", self.source.node(0).http_address()), 0);
    }

    /// Runs a command at the target. Its output must contain `expected`.
    #[track_caller]
    fn check(&self, line: &str, exit_code: i32, expected: &str) -> String {
        let text = self
            .run(&format!("{line} --allow-cleartext-password -b {}", self.target.node(0).http_address()), exit_code);
        assert!(text.contains(expected), "{line}: expected {expected:?}, found {text}");
        text
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.check(&format!("{line} --output json"), 0, "")).unwrap()
    }

    #[track_caller]
    fn assert_no_secret(&self, text: &str) {
        assert!(!self.secrets.iter().any(|secret| text.contains(secret)), "{text}");
    }

    fn source_address(&self) -> String {
        format!("127.0.0.1:{}", self.source.node(0).ports.kafka)
    }
}

#[test]
fn link_is_managed_from_assessment_to_deletion_and_leaks_no_secret() {
    let mut sites = Sites::start();
    let create = format!("link create old --sync-interval 1s --source {} {SECURITY}", sites.source_address());
    reject_mistakes(&sites, &create);
    copy(&sites, &create);
    promote(&sites);

    sites.check("debug bundle --file bundle", 0, "wrote");
    let mut bundle = Vec::new();
    GzDecoder::new(File::open(sites.dir.path().join("bundle")).unwrap()).read_to_end(&mut bundle).unwrap();
    let bundle = String::from_utf8_lossy(&bundle);
    assert!(bundle.contains("copier"), "the bundle lacks the link");
    sites.assert_no_secret(&bundle);

    sites.check("link delete old --delete-topics --yes", 1, "--accept-loss");
    sites.check("link delete old --accept-loss --yes", 1, "--delete-topics");
    let deleted = sites.check("link delete old --delete-topics --accept-loss --yes", 0, "deleted link old");
    assert!(deleted.contains("late writes at the source (offsets: 3)"), "{deleted}");
    assert_eq!(sites.json("link list"), json!([]));
    assert!(!sites.check("topic list", 0, "orders").contains("spare"));

    assert!(sites.target.node_mut(0).terminate().success());
    let (log, data) = (sites.target.node(0).output(), sites.target.node(0).data());
    sites.assert_no_secret(&log);
    sites.assert_no_secret(&sites.source.node(0).output());
    for argument in ["copier", "paused", "accept_loss", "dead-letters", "delete_topics"] {
        assert!(
            log.lines().any(|line| line.contains("/api/v1/links") && line.contains(argument)),
            "{argument} is not audited"
        );
    }
    assert!(!log.contains("GET /api/v1/links"), "polls fill the audit log");
    assert!(holds(&data, "BEGIN CERTIFICATE"), "the search misses the stored link");
    assert!(!sites.secrets.iter().any(|secret| holds(&data, secret)), "a data file has a secret");
}

fn reject_mistakes(sites: &Sites, create: &str) {
    let closed = format!("127.0.0.1:{}", sites.source.node(0).spare_port());
    sites.check(&create.replace(&sites.source_address(), &closed), 1, &closed);
    sites.check(&create.replace("-file password", "-file wrong"), 1, "invalid credentials");
    sites.check(&create.replace("-file password", &format!("-file {MARK}")), 1, "--source-password-file");
    sites.check("link create old", 64, "--source");
    sites.check("user create ann --new-password p", 0, "ann");
    sites.check(&format!("{create} --username ann"), 1, "lacks ALTER");
    let misplaced = json!({ "name": "old", "settings": { "source": { "bootstrap": [], "login": MARK } } }).to_string();
    let (status, response) =
        http_on(sites.target.node(0).ports.http, None, "admin:p", "POST /api/v1/links", &misplaced);
    assert_eq!(status, 400);
    sites.assert_no_secret(&response);
}

fn copy(sites: &Sites, create: &str) {
    assert_eq!(sites.json(&format!("{create} --dry-run"))["topics"][0]["offsets"], 3);
    assert_eq!(sites.json("link list"), json!([]));
    sites.check(create, 0, "created link old");
    assert_eq!(sites.json("link status old --wait")["topics"][0]["partitions"][0]["end"], 3);
    sites.check("link list", 0, &sites.source_address());
    sites.check("topic describe orders", 0, "mirror of link old");
    sites.check("produce orders", 1, "mirror");
    sites.check("link verify old", 0, "3 records");
    sites.check(
        &format!("link alter old --throttle 1MiB --source {} {SECURITY}", sites.source_address()),
        0,
        "altered",
    );
    sites.check("link pause old", 0, "paused");
    sites.check("link status old --wait", 1, "throttle 1.0 MiB/s");
    sites.at_source("produce orders");
    sites.check("link resume old", 0, "resumed");
    assert_eq!(sites.json("link status old --wait")["topics"][0]["partitions"][0]["end"], 6);
}

fn promote(sites: &Sites) {
    sites.check("link promote old orders", 1, "nothing was changed");
    sites.check("topic create taken -p 1", 0, "");
    sites.at_source("topic create taken -p 1");
    wait_for("the topic is missing", || sites.json("link list")[0]["state"] == "missing");
    for line in ["link status old --wait", "link verify old", "link promote old --all --yes"] {
        sites.check(line, 1, "already exists");
    }
    sites.check("link alter old --exclude-topics taken", 0, "altered");
    sites.check("link promote old orders --abandon dead-letters --yes", 0, "promoted topic orders");
    sites.check("link promote old orders --yes", 0, "topic orders is already promoted");
    sites.check("produce orders", 0, "");
    assert_eq!(sites.check("consume orders --from-beginning --until-end", 0, ""), "a\nb\nc\n".repeat(3));

    sites.at_source("produce orders");
    let node = sites.target.node(0);
    wait_for("the late writes are counted", || node.metric("duolog_link_late_offsets{") == 3);
    sites.check("link status old --topic orders", 1, "promoted");
    sites.check("cluster health", 0, "warning: link old");
    wait_for("the series of the alerts and the dashboard", || {
        unserved(&node.get("/metrics").unwrap().1).iter().all(|(name, _)| !name.starts_with("duolog_link_"))
    });
}
