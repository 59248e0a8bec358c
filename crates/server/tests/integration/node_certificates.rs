//! Mutual TLS on the inter-node port, and users that are named by their subjects.

use std::net::TcpStream;

use duolog_cluster::testing::{call_method, open_lane};
use duolog_security::tls::{Authority, CertificateFiles, ClientFiles, Connector, NODE_NAME, NodeFiles};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::Code;

use crate::common::{Cluster, Layout, Node, duolog, wait_for};
use crate::login::http_on;

const LAYOUT: Layout = Layout { nodes: 3, broker_groups: 2, tables: "" };
const ACLS: &str = "[auth]\nauthentication_enabled = true\nauthorization_enabled = true\n";

/// A CA with a node certificate, and a certificate for the user `ann`.
pub struct Certificates {
    pub node: NodeFiles,
    user: CertificateFiles,
    _dir: TempDir,
}

impl Certificates {
    pub fn new() -> Self {
        let (dir, root) = (tempfile::tempdir().unwrap(), Authority::generate("test", 1).unwrap());
        let (authority, ca) = (Authority::open(&root).unwrap(), root.write(dir.path(), "ca").unwrap().chain);
        let certificate = authority.issue_node(NODE_NAME, &["127.0.0.1".to_owned()], 1).unwrap();
        let certificate = certificate.write(dir.path(), "node").unwrap();
        let user = authority.issue_user("ann", 1).unwrap().write(dir.path(), "ann").unwrap();
        let node = NodeFiles { certificate, client_ca: ca.clone(), ca, node_name: NODE_NAME.to_owned() };
        Self { node, user, _dir: dir }
    }

    pub fn table(&self) -> String {
        let NodeFiles { certificate: CertificateFiles { chain, key }, ca, .. } = &self.node;
        format!("[tls]\ncertificate_path = {chain:?}\nkey_path = {key:?}\nca_path = {ca:?}\n")
    }

    /// A client that trusts this CA.
    fn client(&self, certificate: Option<&CertificateFiles>) -> Option<Connector> {
        let files = ClientFiles { ca: Some(self.node.ca.clone()), certificate: certificate.cloned(), node_name: None };
        Some(Connector::for_client(&files, true).unwrap())
    }
}

/// Sends an HTTP request with the node certificate.
pub fn administer(node: &Node, files: &NodeFiles, request: &str, body: &str) -> (u16, String) {
    let (ca, certificate) = (Some(files.ca.clone()), Some(files.certificate.clone()));
    let tls = ClientFiles { ca, certificate, node_name: Some(files.node_name.clone()) };
    http_on(node.ports.http, Some(&tls), "", request, body)
}

fn has_replicated(node: &Node, files: &NodeFiles) -> bool {
    let (200, response) = administer(node, files, "GET /api/v1/cluster", "") else { return false };
    let cluster: duolog_admin_api::Cluster = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    let mut groups = cluster.broker_groups.iter();
    groups.all(|group| group.replicas.iter().filter(|replica| replica.applied_index > Some(0)).count() == 3)
}

#[test]
fn only_node_certificates_take_part() {
    let (own, foreign) = (Certificates::new(), Certificates::new());
    let mut cluster = Cluster::down(LAYOUT);
    for (id, auth) in [(0, ACLS), (1, ""), (2, "")] {
        cluster.node(id).configure(&format!("{}{auth}", own.table()));
        cluster.node_mut(id).start();
    }
    let (node, as_node) = (cluster.node(0), Connector::for_node(&own.node).unwrap());
    wait_for("three nodes replicate", || has_replicated(node, &own.node));

    let as_user = own.client(Some(&own.user));
    // These two request the node name, as a node does.
    let user_as_node = ClientFiles {
        ca: Some(own.node.ca.clone()),
        certificate: Some(own.user.clone()),
        node_name: Some(NODE_NAME.to_owned()),
    };
    let foreign_node = NodeFiles { ca: foreign.node.ca.with_extension("both"), ..foreign.node.clone() };
    let both = [&own, &foreign].map(|of| std::fs::read_to_string(&of.node.ca).unwrap());
    std::fs::write(&foreign_node.ca, both.concat()).unwrap();
    let strangers = [
        None,
        own.client(None),
        as_user,
        Some(Connector::for_client(&user_as_node, true).unwrap()),
        own.client(Some(&foreign.user)),
        Some(Connector::for_node(&foreign_node).unwrap()),
    ];
    let runtime = Runtime::new().unwrap();
    let code = |tls: &Option<Connector>, method| runtime.block_on(call_method(node.ports.grpc, tls.clone(), method));
    let proto = include_str!("../../../raft/proto/cluster.proto");
    for method in proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()) {
        // The handlers accept the empty request, or miss its identity metadata.
        let handled = [Code::Ok, Code::FailedPrecondition];
        assert!(handled.contains(&code(&Some(as_node.clone()), method)), "{method}");
        assert!(strangers.iter().all(|stranger| !handled.contains(&code(stranger, method))), "{method}");
    }
    let rejection = |tls: &Option<Connector>| runtime.block_on(open_lane(node.ports.grpc, tls.clone())).unwrap();
    let identity_check = "request from cluster";
    assert!(rejection(&Some(as_node.clone())).contains(identity_check));
    assert!(strangers.iter().all(|stranger| !rejection(stranger).contains(identity_check)));

    // Idle connections do not keep a node out.
    let _idle: Vec<_> = (0..100).map(|_| TcpStream::connect(node.grpc_address()).unwrap()).collect();
    assert_eq!(code(&Some(as_node), "Probe"), Code::Ok);
    assert_eq!(administer(node, &own.node, "POST /api/v1/nodes/1/drain", r#"{"drained":false}"#).0, 200);
    for words in [&["login failed", "requires a node certificate"][..], &["action allowed", "(node)", "drain"]] {
        let is_logged = || node.output().lines().any(|line| words.iter().all(|word| line.contains(word)));
        wait_for(&format!("the audit log has {words:?}"), is_logged);
    }
}

#[test]
fn tls_mismatch_is_explained() {
    let mut cluster = Cluster::down(LAYOUT);
    let authorities = [Certificates::new(), Certificates::new()];
    for (id, certificates) in (1..).zip(&authorities) {
        cluster.node(id).configure(&certificates.table());
    }
    (0..3).for_each(|id| cluster.node_mut(id).start());
    let reason = format!("{} requires TLS", cluster.node(1).grpc_address());
    wait_for("/health names the mismatch", || {
        cluster.node(0).get("/health").is_some_and(|(status, text)| status == 503 && text.contains(&reason))
    });
    for other in [0, 2] {
        let reason = format!("{} does not use TLS, or its certificate", cluster.node(other).grpc_address());
        let is_warning = |line: &str| line.contains("TLS mismatch") && line.contains(&reason);
        wait_for("the log names the mismatch", || cluster.node(1).output().lines().any(is_warning));
    }
}

#[test]
fn subject_is_the_user_of_acls_quotas_and_super_users() {
    const RULES: &str = r"RULE:CN=.+/$0,OU=a\/b,O=A\\, B/";
    const USER: &str = r"CN=ann,OU=a/b,O=A\, B";
    let (own, mut cluster) = (Certificates::new(), Cluster::down(Layout { nodes: 1, ..LAYOUT }));
    let port = cluster.node(0).spare_port();
    cluster.node(0).configure(&format!(
        "{}principal_mapping_rules = '{RULES}'\n{ACLS}[[listeners]]\nname = 'users'\nprotocol = 'http'\n\
         address = '127.0.0.1:{port}'\nauthentication = 'certificate'\n",
        own.table()
    ));
    cluster.node_mut(0).start();
    let (node, CertificateFiles { chain, key }) = (cluster.node(0), &own.node.certificate);
    let [ca, chain, key, ann] = [&own.node.ca, chain, key, &own.user.chain].map(|path| path.to_str().unwrap());
    let run = |command: &str| {
        let connection = [USER, "-b", &node.http_address(), "--tls-ca", ca, "--tls-cert", chain, "--tls-key", key];
        let output = duolog(&Vec::from_iter(command.split(' ').chain(connection)));
        assert!(output.status.success(), "{output:?}");
    };
    let get = |certificate: &CertificateFiles, path: &str| {
        let tls = ClientFiles { ca: Some(ca.into()), certificate: Some(certificate.clone()), node_name: None };
        http_on(port, Some(&tls), "", &format!("GET /api/v1/{path}"), "")
    };
    wait_for("the user is denied", || get(&own.user, "acls").0 == 403);
    run("acl create --operation describe --cluster --user");
    wait_for("the ACL applies", || get(&own.user, "acls").0 == 200);
    run("quota set --produce 1000B --for-user");
    assert_eq!(get(&own.user, "quotas").0, 403);
    run("user create --type super");
    wait_for(
        "the super user sees its quota",
        || matches!(get(&own.user, "quotas"), (200, quotas) if quotas.contains(&format!("{USER:?}"))),
    );

    let remedy = "issue it again with basicConstraints=CA:FALSE";
    assert_eq!(get(&CertificateFiles { chain: ca.into(), key: own.node.ca.with_extension("key") }, "acls").0, 0);
    wait_for("the log has the remedy", || node.output().contains(remedy));
    for (file, code, expected) in [(ann, 0, USER), (ca, 1, remedy)] {
        let output = duolog(&["cert", "check", file, "--ca", ca, "--rules", RULES]);
        assert_eq!(output.status.code(), Some(code));
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
}
