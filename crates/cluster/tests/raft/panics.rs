//! A replica that has panicked must not appear healthy.

use duolog_simulator::scenario;
use duolog_types::{BrokerGroupId, FlushPolicy};

use crate::common::Nodes;
use crate::common::nodes::body;
use crate::common::state::{PANIC, PANIC_APPLIED};

#[scenario]
fn raft_core_panic_stops_node() {
    ends_its_node(PANIC);
}

#[scenario]
fn state_machine_panic_stops_node() {
    ends_its_node(PANIC_APPLIED);
}

#[scenario]
fn task_panic_stops_node() {
    let nodes = Nodes::start();
    let node = nodes.node(nodes.leader());
    let fatal = node.fatal();
    // One thread runs the tasks in order, so the first one has returned before the second one panics.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        node.tasks().spawn("finished", None, async {});
        node.tasks().spawn("sequencer", Some(BrokerGroupId(7)), async { panic!("out of order") });
        tokio::task::yield_now().await;
    });
    assert_eq!(fatal.borrow().as_deref(), Some("task sequencer of broker group 7 panicked: out of order"));
}

#[scenario]
fn optional_task_panic_is_reported_until_the_task_runs_again() {
    let nodes = Nodes::start();
    let node = nodes.node(nodes.leader());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        node.tasks().scope().spawn_optional("balancer", None, async { panic!("no such node") });
        tokio::task::yield_now().await;
        assert_eq!(node.tasks().stopped(), ["task balancer panicked: no such node"]);
        node.tasks().spawn_optional("balancer", None, async {});
    });
    assert!(node.tasks().stopped().is_empty());
    assert_eq!(*node.fatal().borrow(), None);
}

/// No proposal follows the panic, so no later request would reveal the dead thread.
fn ends_its_node(text: &str) {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let fatal = nodes.node(leader).fatal();
    drop(nodes.propose(leader, body(text, 0), FlushPolicy::Now));
    let reason = nodes.until("the node must exit", || fatal.borrow().clone());
    assert!(reason.contains("panicked"), "{reason}");
}
