//! The transaction check count that consumers see on a committed half message.

use duolog_broker::OverdueKind;
use duolog_broker::api::messages::{Delivery, Filter, Pull, Resolution, STORE_TIME_HEADER};
use duolog_broker::api::properties::{CHECK_TIMES, KIND_HEADER};
use duolog_record::RecordHeader;
use duolog_simulator::scenario;
use duolog_types::Offset;

use super::node::{Node, after, batch_with};
use crate::common::{pull_request, until};

/// As in RocketMQ 5.5.0.
#[scenario]
fn committed_message_carries_transaction_check_count() {
    let node = Node::start_with_topic(&[]);
    let half = || {
        let batch = batch_with(b"a", &[RecordHeader::text(KIND_HEADER, "TRANSACTION")]);
        node.send_batch(batch, Delivery::OnCommit { check_at: after(600_000) }).unwrap().handle.unwrap()
    };
    let count = |handle, before| node.runtime.block_on(node.broker.deferred().record_checks(&[(handle, before)]));
    let (never, twice, overtaken) = (half(), half(), half());
    count(twice, 0);
    count(twice, 1);
    for handle in [never, twice, overtaken] {
        node.end(handle, Resolution::Commit).unwrap();
    }
    count(overtaken, 0);
    let matching = |condition: &str| {
        let filter = Filter::Sql(format!("{CHECK_TIMES} {condition}"));
        let pull = Pull { filter, ..pull_request(Offset(0)) };
        let records = node.runtime.block_on(node.broker.partitions().pull(pull)).unwrap().records;
        records.iter().map(|record| record.offset.0).collect::<Vec<_>>()
    };
    until("each has its count", || ["IS NULL", "= 2", "= 1"].map(matching) == [[0], [1], [2]]);
}

#[scenario]
fn old_half_message_is_still_checked_while_expiry_is_paused() {
    let node = Node::start_with_topic(&[]);
    node.runtime.block_on(node.broker.operations().set_expiry_paused(true)).unwrap();
    let batch = batch_with(b"a", &[RecordHeader::text(STORE_TIME_HEADER, "1")]);
    let handle = node.send_batch(batch, Delivery::OnCommit { check_at: after(0) }).unwrap().handle.unwrap();
    until("it is checked", || !node.due_checks().is_empty());
    let overdue = node.runtime.block_on(node.broker.operations().overdue()).unwrap().counts;
    assert_eq!(Vec::from_iter(overdue.into_keys().map(|(kind, _)| kind)), [OverdueKind::HalfMessages]);
    node.end(handle, Resolution::Commit).unwrap();
}
