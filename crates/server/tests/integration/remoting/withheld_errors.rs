//! Errors that a client would misread get no response.
//!
//! A node counts a response after it has queued or withheld it. A response that is not withheld therefore precedes that
//! of any request that is sent after the count.

use std::io::Write;

use super::client::{Frame, SUCCESS};
use super::setup::{broker, start};
use crate::common::{Cluster, wait_for};

const GO: Option<(&str, i32)> = Some(("GO", 317));
const JAVA_4: Option<(&str, i32)> = Some(("JAVA", 409));

const SYSTEM_ERROR: i32 = 1;
const SERVICE_NOT_AVAILABLE: i32 = 14;
const TOPIC_NOT_EXIST: i32 = 17;
const QUERY_NOT_FOUND: i32 = 22;
const INVALID_PARAMETER: i32 = 29;

fn counted(cluster: &Cluster, code: i32) -> u64 {
    cluster.node(0).metric(&format!("duolog_remoting_responses_total{{code=\"{code}\"}}"))
}

#[test]
fn error_is_withheld_only_from_the_clients_that_misread_it() {
    let cluster = start(1);
    let mut client = broker(&cluster, 0);
    for (sender, request, code) in [
        (GO, Frame::new(36, &[("group", "g"), ("offset", "-1")]), INVALID_PARAMETER),
        (GO, Frame::new(38, &[("consumerGroup", "g")]), SYSTEM_ERROR),
        (JAVA_4, Frame::query_offset("g", "missing"), TOPIC_NOT_EXIST),
    ] {
        assert_eq!(client.call(request.clone()).code, code, "Java 5 gets the error of {request:?}");
        let before = counted(&cluster, code);
        client.write(Frame { sender, ..request });
        wait_for("the count of the withheld error", || counted(&cluster, code) > before);
        assert_eq!(client.call(Frame { sender, ..Frame::route("t") }).code, SUCCESS);
    }
    let query = Frame::query_offset("g", "t");
    wait_for("the coordinator", || client.call(query.clone()).code == QUERY_NOT_FOUND);
    assert_eq!(client.call(Frame { sender: JAVA_4, ..query }).code, QUERY_NOT_FOUND);
}

#[test]
fn isolated_node_routes_to_other_nodes_and_withholds_an_unknown_topic() {
    let mut cluster = start(3);
    let mut client = broker(&cluster, 0);
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    assert!(client.is_closed());
    let mut responses = Vec::new();
    wait_for("a connection that lasts for three requests", || {
        let mut client = broker(&cluster, 0);
        let requests = [Frame::route("missing"), Frame::route("t"), Frame::send("t", "x")];
        client.socket.write_all(&requests.map(|request| request.encode()).concat()).unwrap();
        responses = client.read_until_closed();
        responses.len() >= 2
    });
    assert_eq!(Vec::from_iter(responses.iter().map(|response| response.code)), [SUCCESS, SERVICE_NOT_AVAILABLE]);
    let address = &responses[0].json()["brokerDatas"][0]["brokerAddrs"]["0"];
    assert!([1, 2].iter().any(|id| *address == cluster.node(*id).remoting_address(1)), "{address}");
}
