//! How commands find a cluster and log in to it: addresses, profiles and certificates.

use std::os::unix::fs::PermissionsExt;

use duolog_security::tls::{Authority, NODE_NAME};
use tempfile::TempDir;

use crate::common::{Cluster, Layout, command, wait_for};

const PASSWORD: &str = "the-first-password";
const AUTH: &str = "[auth]\nauthentication_enabled = true\nauthorization_enabled = true\ninit_user = 'admin'\n\
                    init_user_password = 'the-first-password'\n";

/// A user with a configuration directory of its own.
struct User(TempDir);

impl User {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// The exit code and all output of a command line with single spaces.
    fn run(&self, variables: &[(&str, &str)], line: &str) -> (i32, String) {
        let mut command = command();
        command.env_remove("DUOLOG_CLIENT_PROFILE").env("XDG_CONFIG_HOME", self.0.path()).current_dir(self.0.path());
        let output = command.envs(variables.iter().copied()).args(line.split(' ')).output().expect("the binary runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().expect("an exit code"), text)
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, message: &str) -> String {
        let (found, text) = self.run(&[], line);
        assert!(found == code && text.contains(message), "{line}: exit code {found}: {text}");
        text
    }
}

#[test]
fn profile_keeps_its_credentials_and_survives_the_loss_of_its_node() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: AUTH });
    let (user, kafka) = (User::new(), format!("127.0.0.1:{}", cluster.node(0).ports.kafka));
    let http = cluster.node(1).http_address();
    user.expect(
        &format!("profile create test -b {kafka} --username admin --password {PASSWORD} --allow-cleartext-password"),
        0,
        "created",
    );
    let file = std::fs::metadata(user.0.path().join("duolog/profiles.toml")).expect("the file");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    wait_for("the cluster is healthy", || user.run(&[], "cluster health").0 == 0);
    user.expect("topic create t -p 1", 0, "created topic t");
    assert!(!user.expect("profile show", 0, &http).contains(PASSWORD));

    // A discovered address belongs to the profile. Another name of the same node does not.
    user.expect(&format!("consume t -e -b http://{http}/"), 0, "");
    for port in [cluster.node(1).ports.http, cluster.node(1).ports.kafka] {
        let text = user.expect(&format!("cluster health -b localhost:{port}"), 1, "--username and its password");
        assert!(!text.contains("unavailable"), "{text}");
    }
    let wrong = [("DUOLOG_CLIENT_PASSWORD", "wrong")];
    assert!(user.run(&wrong, "topic list").1.contains("cannot log in"));
    assert_eq!(user.run(&wrong, &format!("topic list --password {PASSWORD}")).0, 0);
    user.expect("topic list --username ann", 1, "no password was given for user \"ann\"");
    user.expect("user create ann --new-password her-password", 0, "created");
    wait_for("a denial is an error", || {
        let (code, text) = user.run(&[], "cluster health --username ann --password her-password");
        code == 1 && text.contains("lacks DESCRIBE")
    });
    wait_for("a denial names the permission", || {
        let (_, text) = user.run(&[], "consume t -e --username ann --password her-password");
        text.contains("user \"ann\" lacks READ on topic \"t\"")
    });
    // Only flags change a profile.
    assert_eq!(user.run(&wrong, "profile set --sasl-mechanism scram-sha-512").0, 0);

    cluster.node_mut(0).kill();
    wait_for("the other nodes respond", || user.run(&[], "cluster health").1.starts_with("degraded"));
    user.expect("consume t -e", 0, "");

    // Without the permission, only SCRAM logs in.
    user.expect("profile set --unset allow-cleartext-password", 0, "changed");
    user.expect("consume t -e", 0, "");
    user.expect("consume t -e --sasl-mechanism plain", 1, "the password for SASL PLAIN was not sent");
    user.expect("topic list", 1, "the password for the HTTP port was not sent");

    user.expect("profile use other", 1, "profile \"other\" does not exist");
    user.expect("profile delete test", 0, "deleted");
    user.expect("profile list --output json", 0, "[]");
}

#[test]
fn new_credentials_are_not_sent_without_tls() {
    let (cluster, user) = (Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" }), User::new());
    let http = cluster.node(0).http_address();
    user.expect(&format!("user create ann --new-password {PASSWORD} -b {http}"), 1, "--allow-cleartext-password");
    user.expect(&format!("user create ann -b {http}"), 0, "created");
    user.expect(&format!("user alter ann --secret a-good-secret -b {http}"), 1, "--allow-cleartext-password");
}

#[test]
fn node_certificate_replaces_the_login_on_the_http_port() {
    let (user, ca) = (User::new(), Authority::generate("test", 1).unwrap());
    let (authority, ca) = (Authority::open(&ca).unwrap(), ca.write(user.0.path(), "ca").unwrap().chain);
    let node = authority.issue_node(NODE_NAME, &["127.0.0.1".to_owned()], 1).unwrap();
    let node = node.write(user.0.path(), "node").unwrap();
    authority.issue_user("admin", 1).unwrap().write(user.0.path(), "admin").unwrap();
    let mut cluster = Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let tls = format!("[tls]\ncertificate_path = {:?}\nkey_path = {:?}\nca_path = {ca:?}\n", node.chain, node.key);
    cluster.node(0).configure(&format!("{AUTH}{tls}"));
    cluster.node_mut(0).start();
    let ready = format!("ready --config {}", cluster.node(0).config().display());
    wait_for("the node is ready", || user.run(&[], &ready).0 == 0);

    let list = format!("user list -b {}", cluster.node(0).http_address());
    user.expect(&list, 1, "requires TLS; set --tls-ca");
    user.expect(&format!("{list} --tls-ca ca.crt"), 1, "cannot log in");
    user.expect(&format!("{list} --tls-ca ca.crt --tls-cert admin.crt --tls-key admin.key"), 1, "cannot log in");
    user.expect(&format!("{list} --tls-ca ca.crt --tls-cert node.crt --tls-key node.key"), 0, "super");
}

#[test]
fn a_node_that_has_not_joined_does_not_replace_the_discovered_addresses() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: "" });
    let (user, [emptied, other]) = (User::new(), [0, 1].map(|id| cluster.node(id).http_address()));
    user.expect(&format!("profile create test -b {emptied}"), 0, "created");
    wait_for("the cluster is healthy", || user.run(&[], "cluster health").0 == 0);
    user.expect("profile show", 0, &other);

    (0..3).for_each(|id| cluster.node_mut(id).kill());
    std::fs::remove_dir_all(cluster.node(0).data()).expect("the directory of a node that is down");
    cluster.node_mut(0).start();
    wait_for("the node runs", || user.run(&[], "cluster status").1.contains("this node knows no member"));
    user.expect("profile show", 0, &other);
}
