//! The offsets that a link copies: what they replace, and what they leave alone.

use duolog_broker::api::{CommittedOffset, GroupId, NewMirror, NewTopic, OffsetCopy};
use duolog_simulator::scenario;
use duolog_types::link::{Link, Mirror};
use duolog_types::{Offset, TopicPartition};

use crate::common::{Node, TIMEOUT, topic};

fn group() -> GroupId {
    GroupId("g".to_owned())
}

fn with_mirror(is_fenced: bool) -> Node {
    let node = Node::start();
    let link = Link { name: "old".to_owned(), ..Link::default() };
    node.runtime.block_on(node.broker.mirrors().put_link(link)).unwrap();
    let topic = NewTopic { name: "t".to_owned(), ..NewTopic::default() };
    let mirror = Mirror { link: "old".to_owned(), source_id: None, is_fenced };
    let creation =
        node.broker.mirrors().controller().create_mirrors(vec![NewMirror { topic, mirror, layout: None }], TIMEOUT);
    node.runtime.block_on(creation).remove(0).unwrap();
    node
}

fn partition(node: &Node) -> TopicPartition {
    TopicPartition { topic: node.broker.metadata().topic_head(&topic()).unwrap().id, partition: 0 }
}

fn stored(node: &Node) -> Option<CommittedOffset> {
    let mut groups = node.runtime.block_on(node.broker.groups().stored_groups(vec![group()]));
    groups.remove(&group()).unwrap().unwrap().offsets.remove(&partition(node))
}

/// Returns the result, and the offset that a consumer gets afterwards.
fn copy(node: &Node, seen: Option<CommittedOffset>, offset: i64) -> (bool, Option<i64>) {
    let groups = node.broker.groups();
    let copy = OffsetCopy { partition: partition(node), seen, offset: Offset(offset), metadata: "m".to_owned() };
    let mut results = node.runtime.block_on(groups.copy_offsets(vec![(group(), vec![copy])]));
    let fetched = node.runtime.block_on(groups.fetch_at_coordinator(&group(), None)).unwrap();
    (results.remove(&group()).unwrap().unwrap(), fetched.first().map(|(_, offset)| offset.0))
}

#[scenario]
fn a_copy_follows_a_reset_and_a_late_pass_does_not_undo_it() {
    let node = with_mirror(false);
    assert_eq!(copy(&node, None, 7), (true, Some(7)));
    let seen = stored(&node);
    assert_eq!(seen.as_ref().map(|seen| (seen.metadata.as_str(), seen.leader_epoch)), Some(("m", None)));
    assert_eq!(copy(&node, seen.clone(), 2), (true, Some(2)));
    assert_eq!(copy(&node, seen, 9), (false, Some(2)));
}

#[scenario]
fn a_group_with_members_gets_no_copy() {
    let node = with_mirror(false);
    let joined = node.join("g");
    node.sync("g", &joined, b"all");
    assert_eq!(copy(&node, None, 7), (false, None));
    node.leave("g", &joined.member_id);
    assert_eq!(copy(&node, None, 7), (true, Some(7)));
}

#[scenario]
fn a_local_commit_stays_although_the_group_is_empty() {
    let node = with_mirror(false);
    copy(&node, None, 7);
    let offsets = vec![(partition(&node), Offset(9))];
    node.runtime.block_on(node.broker.groups().commit_at_coordinator(&group(), offsets)).unwrap();
    assert_eq!(copy(&node, stored(&node), 7), (true, Some(9)));
}

#[scenario]
fn a_fenced_mirror_gets_no_copy() {
    assert_eq!(copy(&with_mirror(true), None, 7), (true, None));
}

#[scenario]
fn an_ordinary_topic_gets_no_copy() {
    assert_eq!(copy(&Node::with_topic(&[]), None, 7), (true, None));
}
