//! Lone senders beside bulk topics that fill the disks of three nodes. All times are virtual.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::{Acks, GroupId, OffsetCommits, PartitionOffset, ProducePartition};
use duolog_simulator::scenario;
use duolog_test_broker::{TIMEOUT, TestNode, batch, topic_ref};
use duolog_types::Offset;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

const BYTES_PER_SECOND: usize = 16_000_000;
/// More than the largest window, which takes a second to flush.
const PIPELINE_BYTES: usize = 20_000_000;
const MEASURED_SECONDS: usize = 2;
const WAIT_MAX: Duration = Duration::from_millis(100);

fn cluster() -> [TestNode; 3] {
    let nodes = TestNode::cluster(&|_, _| {});
    for mode in ["sync", "async"] {
        for role in ["bulk", "lone"] {
            nodes[0].create_topic(
                &format!("{role}-{mode}"),
                1,
                &[("duolog.replication", mode), ("duolog.flush", mode)],
            );
        }
    }
    for node in &nodes {
        node.disk.timing.slow_down(Duration::from_millis(2));
        node.disk.timing.limit_bandwidth(BYTES_PER_SECOND as u64);
    }
    nodes
}

async fn produce(node: &TestNode, topic: &str, records: Bytes) -> Offset {
    let request = vec![ProducePartition { topic: topic_ref(topic), partition: 0, records, is_pipelined: false }];
    let mut results = node.partitions().produce(request, Acks::All { timeout: TIMEOUT }, Default::default()).await;
    node.partitions().confirm(results.remove(0).unwrap()).unwrap().base_offset
}

async fn send(node: &TestNode, topic: &str) {
    produce(node, topic, batch("payment")).await;
}

/// Keeps a pipeline full for ever, and checks that the batches are stored in the order of their requests.
async fn flood(node: &TestNode, topic: &str, batch_bytes: usize, acked_bytes: &Cell<usize>) {
    let requests = stream::repeat(batch(vec![0; batch_bytes])).map(|records| produce(node, topic, records));
    let mut offsets = requests.buffered(PIPELINE_BYTES / batch_bytes);
    for expected in 0.. {
        assert_eq!(offsets.next().await, Some(Offset(expected)), "{topic}");
        acked_bytes.set(acked_bytes.get() + batch_bytes);
    }
}

/// Repeats a request beside bulk topics, each with its batch size. Returns the longest wait, and each topic's percentage of
/// the bandwidth. Equally busy disks must move no leadership.
fn beside<const N: usize>(
    nodes: &[TestNode],
    bulk: [(&str, usize); N],
    request: impl AsyncFn(),
) -> (Duration, [usize; N]) {
    let leader = &nodes[0];
    let terms = || Vec::from_iter(leader.replication().groups().map(|group| group.current_leadership().term));
    let terms_before = terms();
    let acked = bulk.map(|_| Cell::new(0));
    let measure = async {
        sleep(Duration::from_millis(500)).await;
        acked.iter().for_each(|bytes| bytes.set(0));
        let end = Instant::now() + Duration::from_secs(MEASURED_SECONDS as u64);
        let mut longest = Duration::ZERO;
        while Instant::now() < end {
            sleep(Duration::from_millis(30)).await;
            let started_at = Instant::now();
            request().await;
            longest = longest.max(started_at.elapsed());
            assert!(nodes.iter().all(|node| node.replication().fitness().is_fit()));
        }
        longest
    };
    let longest = leader.run(async {
        request().await;
        let floods = bulk.iter().zip(&acked).map(|((topic, bytes), acked)| flood(leader, topic, *bytes, acked));
        tokio::select! {
            biased;
            longest = measure => longest,
            _ = join_all(floods) => unreachable!("a flood has no end"),
        }
    });
    assert_eq!(terms(), terms_before);
    (longest, acked.map(|bytes| 100 * bytes.get() / (BYTES_PER_SECOND * MEASURED_SECONDS)))
}

#[scenario]
fn synchronous_sender_waits_for_a_short_window() {
    let nodes = cluster();
    let (longest, [percent]) = beside(&nodes, [("bulk-async", 100_000)], async || send(&nodes[0], "lone-sync").await);
    assert!(longest <= WAIT_MAX && percent >= 75, "{longest:?}, {percent} %");
}

#[scenario]
fn asynchronous_sender_overtakes_a_full_window() {
    let nodes = cluster();
    let (longest, _) = beside(&nodes, [("bulk-async", 100_000)], async || send(&nodes[0], "lone-async").await);
    assert!(longest <= Duration::from_millis(4), "{longest:?}");
}

#[scenario]
fn offset_commit_is_a_synchronous_sender() {
    let nodes = cluster();
    let commit = OffsetCommits {
        group: GroupId("billing".into()),
        member_id: None,
        instance_id: None,
        generation: -1,
        supports_member_epochs: true,
        retention_ms: None,
        partitions: vec![PartitionOffset {
            topic: topic_ref("bulk-async"),
            partition: 0,
            offset: Offset(0),
            leader_epoch: None,
            metadata: String::new(),
        }],
    };
    let request = async || assert_eq!(nodes[0].groups().commit_offsets(commit.clone()).await, [Ok(())]);
    let (longest, _) = beside(&nodes, [("bulk-async", 100_000)], request);
    assert!(longest <= WAIT_MAX, "{longest:?}");
}

#[scenario]
fn bulk_topics_share_the_bandwidth_equally() {
    let nodes = cluster();
    let bulk = [("bulk-async", 30_000), ("bulk-sync", 300_000)];
    let (longest, percents) = beside(&nodes, bulk, async || send(&nodes[0], "lone-sync").await);
    assert!(longest <= WAIT_MAX && percents.iter().all(|percent| *percent >= 35), "{longest:?}, {percents:?} %");
}

/// A window that ignored the time of a flush would shrink to its minimum, and leave the bulk a fifth.
#[scenario]
fn slow_flushes_of_the_followers_do_not_starve_the_bulk() {
    let nodes = cluster();
    nodes[1..].iter().for_each(|node| node.disk.timing.slow_down(Duration::from_millis(40)));
    let (_, [percent]) = beside(&nodes, [("bulk-async", 100_000)], async || send(&nodes[0], "lone-sync").await);
    assert!(percent >= 45, "{percent} %");
}
