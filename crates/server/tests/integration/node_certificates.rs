//! Mutual TLS on the inter-node port.

use std::net::TcpStream;

use duolog_cluster::testing::{call_method, open_lane};
use duolog_security::tls::{Authority, CertificateFiles, ClientFiles, Connector, NODE_NAME, NodeFiles};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::Code;

use crate::common::{Cluster, Layout, Node, wait_for};
use crate::login::http_on;

const LAYOUT: Layout = Layout { nodes: 3, broker_groups: 2, tables: "" };
const ACLS: &str = "[auth]\nauthentication_enabled = true\nauthorization_enabled = true\n";

/// A CA with a node certificate, and a certificate for the user `ann`.
struct Certificates {
    node: NodeFiles,
    user: CertificateFiles,
    _dir: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let (dir, root) = (tempfile::tempdir().unwrap(), Authority::generate("test", 1).unwrap());
        let (authority, ca) = (Authority::open(&root).unwrap(), root.write(dir.path(), "ca").unwrap().chain);
        let certificate = authority.issue_node(NODE_NAME, &["127.0.0.1".to_owned()], 1).unwrap();
        let certificate = certificate.write(dir.path(), "node").unwrap();
        let user = authority.issue_user("ann", 1).unwrap().write(dir.path(), "ann").unwrap();
        let node = NodeFiles { certificate, client_ca: ca.clone(), ca, node_name: NODE_NAME.to_owned() };
        Self { node, user, _dir: dir }
    }

    fn table(&self) -> String {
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
fn administer(node: &Node, files: &NodeFiles, request: &str, body: &str) -> (u16, String) {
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
