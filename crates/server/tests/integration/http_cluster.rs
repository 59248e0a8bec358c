//! The admin API's view of a cluster that loses nodes, and its requests to other nodes.

use std::io::{Read, Write};
use std::net::TcpStream;

use duolog_admin_api::{Activity, Cluster as View, DurabilityReport, HealthStatus, UserList, segment};
use serde::de::DeserializeOwned;

use crate::common::{Cluster, Layout, Node, wait_for, wait_for_some};

/// The status and the body of the response. `request` is a method and a path below `/api/v1`.
fn send_as(host: &str, node: &Node, request: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", node.ports.http)).unwrap();
    let (request, length) = (request.replacen(' ', " /api/v1", 1), body.len());
    write!(stream, "{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

fn send(node: &Node, request: &str, body: &str) -> (u16, String) {
    send_as("localhost", node, request, body)
}

fn get<T: DeserializeOwned>(node: &Node, path: &str) -> T {
    let (_, body) = send(node, &format!("GET {path}"), "");
    serde_json::from_str(&body).expect(&body)
}

#[test]
fn any_node_responds_and_says_what_is_unknown() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: "" });
    cluster.node(0).client().create_topic("t", &[]);
    let view = |cluster: &Cluster| get::<View>(cluster.node(1), "/cluster");
    let exposure = |cluster: &Cluster| get::<DurabilityReport>(cluster.node(1), "/durability").topics.pop()?.exposure;
    wait_for("every node reports", || {
        let (view, activity) = (view(&cluster), get::<Activity>(cluster.node(1), "/cluster/activity"));
        let sampled = activity.nodes.iter().filter(|node| node.samples.as_ref().is_some_and(|all| !all.is_empty()));
        view.health.status == HealthStatus::Healthy
            && view.nodes.iter().filter(|node| node.version.is_some()).count() == 3
            && sampled.count() == 3
            && exposure(&cluster).is_some()
    });
    wait_for("node 2 is drained", || send(cluster.node(1), "POST /nodes/2/drain", r#"{"drained":true}"#).0 == 200);
    wait_for("the view shows it", || view(&cluster).nodes[2].drained == Some(true));

    cluster.node_mut(0).kill();
    let degraded = wait_for_some("the others lead", || {
        Some(view(&cluster)).filter(|view| view.health.status == HealthStatus::Degraded)
    });
    assert!(degraded.health.problems[0].message.starts_with("node 0 "), "{degraded:?}");
    assert_eq!((degraded.nodes[0].reachable, degraded.nodes[0].disk), (false, None));

    cluster.node_mut(2).kill();
    wait_for("the exposure is unknown", || exposure(&cluster).is_none());
    let lack = "no quorum: nodes 0 and 2 are unreachable";
    let lost = view(&cluster);
    assert!(lost.health.problems[0].message.ends_with(lack), "{lost:?}");
    assert!(lost.broker_groups.iter().all(|group| group.leader.is_none()), "{lost:?}");
    let (status, error) = send(cluster.node(1), "POST /nodes/0/cleaning", "");
    assert!(status == 503 && error.contains(lack), "{status} {error}");
    assert_eq!(send(cluster.node(1), "GET /nodes/1/recovery", "").0, 200);
}

#[test]
fn any_name_works_in_a_path_and_a_foreign_host_does_not() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let (node, names) = (cluster.node(0), ["..", "a/b", "~c"]);
    for name in names {
        assert_eq!(send(node, &format!("POST /users/{}", segment(name)), "{}").0, 204, "{name}");
    }
    let users = get::<UserList>(node, "/users").users;
    assert_eq!(users.iter().map(|user| user.name.as_str()).collect::<Vec<_>>(), names);
    assert_eq!(send_as("other.example", node, "GET /users", "").0, 403);
    let (status, error) = send(node, "POST /users/d", r#"{"type":"a-misplaced-password"}"#);
    assert!(status == 400 && !error.contains("misplaced"), "{error}");
}
