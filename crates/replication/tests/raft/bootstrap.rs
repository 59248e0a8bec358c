//! Cluster bootstrap.

use std::time::Instant;

use duolog_types::{BrokerGroupId, FlushPolicy};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{Nodes, Settings};

#[test]
fn interrupted_bootstrap_resumes_after_restart() {
    let mut nodes = Nodes::not_started(Settings { broker_groups: 3, ..Settings::default() });
    nodes.hooks.initialized_groups_max = Some(1);
    (1..=3).for_each(|id| nodes.start_node(id));
    let written = |group| nodes.node(1).group(BrokerGroupId(group)).unwrap().log().written();
    nodes.until_true("the first group has started", || written(0).is_some());
    assert_eq!([written(1), written(2)], [None, None]);
    nodes.kill(1);
    nodes.hooks.initialized_groups_max = None;
    // Without this node no new cluster is initialized, but the first group elects a leader.
    nodes.kill(3);
    nodes.start_node(1);
    nodes.leader();
    nodes.start_node(3);
    for group in (0..3).map(BrokerGroupId) {
        let write = nodes.node(3).propose(group, body("started", 0), FlushPolicy::Now, Instant::now() + TIMEOUT);
        nodes.runtime.block_on(write).unwrap();
    }
    nodes.until_true("it has come to the end", || !nodes.data_dir(1).join("initializing.json").exists());
}
