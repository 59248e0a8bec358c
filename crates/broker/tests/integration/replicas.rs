//! The replicas of a broker group: their moves between nodes, and when followers apply.

use std::cell::OnceCell;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_simulator::scenario;
use duolog_test_broker::{DATA_GROUP, TIMEOUT, TestNode, batch, move_group, until};
use duolog_types::TopicPartition;
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use crate::common::fetch_request;
use crate::pop::node::group;
use crate::transactions::retry;

/// The files below a directory that this process has open, deleted ones included.
fn open_files(dir: &Path) -> usize {
    let targets = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| entry.ok()?.path().read_link().ok());
    targets.filter(|target| target.starts_with(dir)).count()
}

#[scenario]
fn replica_moves_away_is_freed_and_returns() {
    let first_dir = OnceCell::new();
    let nodes: [TestNode; 4] = TestNode::cluster(&|_, options| drop(first_dir.set(options.data_dir.clone())));
    let (node, dir) = (&nodes[0], first_dir.get().unwrap().join("groups/1").canonicalize().unwrap());
    node.create_topic("t", 1, &[]);
    node.produce("t", 0, batch("before"));
    let queue = vec![TopicPartition { topic: node.topic_id("t"), partition: 0 }];
    let lock = |owner: &str| node.run(node.locks().lock_queues(group(), owner.to_owned(), queue.clone()));
    let offsets = || node.run(node.groups().fetch_offsets(group(), None));
    assert_eq!(lock("first").unwrap(), queue);
    let replica = || node.replication().group(DATA_GROUP).unwrap();
    let (old_id, old) = (replica().replica_id(), Arc::downgrade(&replica()));
    assert!(open_files(&dir) > 0);

    // This fetch would hold the replica for longer than the test lasts.
    let mut request = fetch_request(0, 1, 1 << 20, i32::MAX);
    request.partitions[0].epoch.allows_follower = true;
    let mut long_poll = pin!(node.partitions().fetch(request));
    assert!(node.run(async { long_poll.as_mut().now_or_never() }).is_none());
    move_group(&nodes, DATA_GROUP.0, &[1, 2, 3]);
    let fetched = node.run(async { timeout(TIMEOUT, long_poll).await }).expect("the fetch ends").remove(0);
    assert!(matches!(fetched, Err(BrokerError::NotLeader { .. })), "{fetched:?}");
    until("the files are deleted", || !dir.exists());
    assert_eq!((old.strong_count(), open_files(&dir)), (0, 0));
    assert!(matches!(lock("first"), Err(BrokerError::NotLeader { leader: Some(leader), .. }) if leader.0 == 1));
    assert!(matches!(offsets(), Err(BrokerError::NotCoordinator)));
    nodes[1].produce("t", 0, batch("while away"));

    move_group(&nodes, DATA_GROUP.0, &[0, 1, 2]);
    assert!(replica().replica_id().number() > old_id.number());
    node.produce("t", 0, batch("after"));
    let fetched = node.run(node.partitions().fetch(fetch_request(0, 0, 1 << 20, 0))).remove(0).unwrap();
    assert_eq!(fetched.records.len(), 3);
    assert_eq!(lock("second").unwrap(), [], "the first owner still has the lock");
    retry(offsets).unwrap();
}

#[scenario]
fn followers_apply_in_long_runs_until_they_are_read() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let (leader, followers) = (&nodes[0], &nodes[1..]);
    leader.create_topic("t", 1, &[]);
    let log_end = || leader.replication().group(DATA_GROUP).unwrap().log().last().unwrap().1;
    let is_applied_soon = || {
        leader.produce("t", 0, batch("record"));
        let index = log_end();
        leader.run(async { sleep(Duration::from_millis(20)).await });
        // A spare follower may not have the entry yet.
        followers.iter().any(|node| node.replication().group(DATA_GROUP).unwrap().applied_next() > index)
    };
    assert!((0..10).filter(|_| is_applied_soon()).count() < 10);

    for node in followers {
        let mut request = fetch_request(0, 0, 1 << 20, 0);
        request.partitions[0].epoch.allows_follower = true;
        node.run(node.partitions().fetch(request)).remove(0).unwrap();
    }
    assert_eq!((0..10).filter(|_| is_applied_soon()).count(), 10);
}
