//! Search by message id and key, without reading other messages.

use duolog_broker::api::messages::{Delivery, KEYS_HEADER, MESSAGE_ID_HEADER, Resolution, Sent};
use duolog_broker::api::{EpochCheck, NameFilter, NameSearch, OffsetQuery};
use duolog_record::RecordHeader;
use duolog_simulator::scenario;
use duolog_types::Offset;

use crate::common::until;
use crate::deferred::node::*;

fn send(node: &Node, id: &str, keys: &str, delivery: Delivery) -> Sent {
    let headers = [RecordHeader::text(MESSAGE_ID_HEADER, id), RecordHeader::text(KEYS_HEADER, keys)];
    node.send_batch(batch_with(id.as_bytes(), &headers), delivery).unwrap()
}

/// Every offset below `end` that must be read for the name.
fn candidates(node: &Node, name: &str, end: i64) -> Vec<i64> {
    let name = NameFilter::of_name(name.as_bytes());
    let mut candidates = Vec::new();
    let mut from = 0;
    loop {
        let query = OffsetQuery::MayHold(NameSearch { from: Offset(from), name });
        let found =
            node.runtime.block_on(node.broker.partitions().list_offset(topic(), 0, query, EpochCheck::default()));
        let Offset(found) = found.unwrap().offset;
        assert!(found >= from, "it went back from {from} to {found}");
        if found >= end {
            return candidates;
        }
        candidates.push(found);
        from = found + 1;
    }
}

fn check(node: &Node, end: i64) {
    // Unapplied batches are not indexed.
    until("an absent name has no candidates", || candidates(node, "nobody", end).is_empty());
    for (name, offset) in
        [("id-7", 7), ("order-7", 7), ("all-99", 99), ("id-half", 100), ("order-half", 100), ("all-delayed", 101)]
    {
        let found = candidates(node, name, end);
        assert!(found.contains(&offset) && found.len() < 5, "{name}: {found:?}");
    }
    assert!(candidates(node, "delayed", end).len() < 5, "a key is a whole word");
}

#[scenario]
fn search_skips_batches_without_key() {
    let node = Node::start_with_topic(&[("duolog.flush", "async")]);
    let send = |name: &str, delivery| send(&node, &format!("id-{name}"), &format!("order-{name} all-{name}"), delivery);
    for number in 0..100 {
        send(&number.to_string(), Delivery::Now);
    }
    let half = send("half", Delivery::OnCommit { check_at: after(600_000) }).handle.unwrap();
    assert_eq!(node.end(half, Resolution::Commit), Ok(()));
    node.wait_seen(101);
    send("delayed", Delivery::At(after(200)));
    node.wait_seen(102);
    check(&node, 102);
    let node = node.restart_small();
    node.wait_seen(102);
    check(&node, 102);
}
