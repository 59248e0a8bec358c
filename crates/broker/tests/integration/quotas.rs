//! Client quotas, from the catalog to the limiter.

use duolog_simulator::scenario;
use duolog_types::{QuotaEntity, QuotaKind};

use crate::common::{Node, until};

fn alter(node: &Node, rate: Option<u64>, validate_only: bool) {
    let entity = QuotaEntity::from_parts([(QuotaEntity::USER, Some("ann"))]).unwrap();
    let changes = vec![(QuotaKind::Produce, rate)];
    node.runtime.block_on(node.broker.controller().alter_client_quotas(entity, changes, validate_only)).unwrap();
}

fn burst_bytes(node: &Node) -> Option<u64> {
    node.broker.metadata().quota_limiter().quota(QuotaKind::Produce, "ann", || "c").map(|quota| quota.burst_bytes())
}

#[scenario]
fn quota_applies_at_once_and_survives_a_restart() {
    let node = Node::start();
    alter(&node, Some(7), true);
    assert_eq!(burst_bytes(&node), None);
    alter(&node, Some(7), false);
    assert_eq!(burst_bytes(&node), Some(70));
    let node = node.restart();
    until("the quota is loaded", || burst_bytes(&node) == Some(70));
    alter(&node, None, false);
    assert_eq!(burst_bytes(&node), None);
}
