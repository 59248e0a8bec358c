//! A replica that has panicked must not appear healthy.

use duolog_types::FlushPolicy;

use crate::common::Nodes;
use crate::common::nodes::body;
use crate::common::state::{PANIC, PANIC_APPLIED};

#[test]
fn a_core_that_panics_ends_its_node() {
    ends_its_node(PANIC);
}

#[test]
fn a_state_that_panics_ends_its_node() {
    ends_its_node(PANIC_APPLIED);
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
