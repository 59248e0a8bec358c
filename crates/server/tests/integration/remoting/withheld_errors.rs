//! Errors that a client would misread get no response.
//!
//! A node counts a response after it has queued or withheld it. A response that is not withheld therefore precedes that
//! of any request that is sent after the count.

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
fn node_without_a_majority_does_not_respond_to_route_requests() {
    let mut cluster = start(3);
    let mut client = broker(&cluster, 0);
    let before = counted(&cluster, SERVICE_NOT_AVAILABLE);
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    wait_for("a route request that fails", || {
        client.write(Frame::route("t"));
        counted(&cluster, SERVICE_NOT_AVAILABLE) > before
    });
    let unsupported = client.write(Frame::new(9_999, &[]));
    // The node gave routes until it noticed the loss.
    let mut response = client.response();
    while response.opaque != unsupported {
        assert_eq!(response.code, SUCCESS, "{response:?}");
        response = client.response();
    }
}
