//! Every inter-node RPC with a wrong sender or target identity is rejected and has no effect.

use duolog_replication::testing::pretend;
use duolog_types::NodeId;

use crate::common::{GROUP, Nodes, Settings};

#[test]
fn rpc_with_wrong_identity_is_rejected() {
    let nodes = Nodes::led_by(1, Settings::patient());
    let term = nodes.term(1);
    let wrong: [(&str, &str, &str); 7] = [
        ("duolog-cluster", "another", "belongs to cluster"),
        ("duolog-cluster", "", "belongs to cluster"),
        ("duolog-to", "2", "this is node 1"),
        ("duolog-to", "garbage", "this is node 1"),
        ("duolog-to-incarnation", "older", "the directory was wiped or replaced"),
        ("duolog-from", "garbage", "has no valid sender id"),
        ("duolog-from-incarnation", "older", "must not rejoin under its old identity"),
    ];
    for (key, value, message) in wrong {
        let rejections = nodes.runtime.block_on(pretend(nodes.node(2), GROUP, NodeId(1), &[(key, value)])).unwrap();
        for (call, rejection) in rejections {
            let rejection = rejection.unwrap_or_else(|| panic!("{call} with {key} = {value:?} was taken"));
            assert!(rejection.contains(message), "{call} with {key} = {value:?}: {rejection}");
        }
    }
    assert_eq!((nodes.leader(), nodes.term(1)), (1, term), "nobody was deposed");
    nodes.write_everywhere("after");
}
