//! The transaction check count that consumers see on a committed half message.

use duolog_broker::api::messages::{Delivery, Filter, Pull, Resolution};
use duolog_broker::api::properties::{CHECK_TIMES, KIND_HEADER};
use duolog_record::RecordHeader;
use duolog_types::Offset;

use super::node::{Node, after, batch_with};
use crate::common::{pull_request, until};

/// As in RocketMQ 5.5.0.
#[test]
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
