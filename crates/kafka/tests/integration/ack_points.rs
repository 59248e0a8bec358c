//! The ack points of the four durability modes. One or two nodes have a slow disk, and only the modes that wait for those
//! disks slow down.
//!
//! ```text
//!                                     s/s       s/a       a/s       a/a
//!                                     committed received  flushed   appended
//!   leader slow                       fast      fast      slow      fast
//!   both followers slow               slow      fast      fast      fast
//!   the same, their marks dropped     slow      slow      fast      fast
//! ```

use std::rc::Rc;
use std::time::{Duration, Instant};

use duolog_broker::api::{ConfigChange, ConfigEdit};
use duolog_broker::resources::Stage;
use duolog_simulator::{links, scenario};
use futures_util::future::join_all;
use kafka_protocol::messages::fetch_response::PartitionData;

use crate::connections::{long_poll, produce};
use crate::support::names::name;
use crate::support::{Client, TestNode, TestServer, values};
use Speed::{Fast, Slow};

const MODES: [&str; 4] = ["sync-sync", "sync-async", "async-sync", "async-async"];
const SLOW_FLUSH: Duration = Duration::from_millis(300);
/// A round of group commit, the delay of a spare follower, and the hops of a request.
const FAST_MAX: Duration = Duration::from_millis(20 + 10 + 10);
const RECORDS: usize = 4;
const LEADER: [usize; 1] = [0];
const FOLLOWERS: [usize; 2] = [1, 2];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Speed {
    Fast,
    Slow,
}

#[scenario]
async fn each_mode_waits_for_its_own_ack_point() {
    for (slow_nodes, drops_marks, expected) in [
        (&LEADER[..], false, [Fast, Fast, Slow, Fast]),
        (&FOLLOWERS, false, [Slow, Fast, Fast, Fast]),
        (&FOLLOWERS, true, [Slow, Slow, Fast, Fast]),
    ] {
        let (_nodes, server) = start(slow_nodes, drops_marks).await;
        // The modes run concurrently, and must not delay each other.
        let speeds = join_all(MODES.map(async |mode| {
            let (mut client, mut speeds) = (server.client().await, Vec::new());
            for _ in 0..RECORDS {
                speeds.push(send(&mut client, mode).await);
                tokio::time::sleep(SLOW_FLUSH / 3).await;
            }
            speeds
        }));
        assert_eq!(speeds.await, expected.map(|speed| [speed; RECORDS]), "slow nodes: {slow_nodes:?}");
        server.stop().await;
    }
}

#[scenario]
async fn rounds_overlap_if_they_mostly_wait_for_the_network() {
    let ms = Duration::from_millis;
    for (mode, one_way, flush, entries) in
        [(MODES[0], ms(10), ms(0), 2), (MODES[1], ms(10), ms(0), 2), (MODES[0], ms(10), ms(30), 1)]
    {
        let (nodes, server) = start(&[], false).await;
        nodes[1..].iter().for_each(|follower| set_distance(&nodes[0], follower, one_way));
        let (mut first, mut second) = (server.client().await, server.client().await);
        latency(&mut first, mode).await;
        // The heartbeats measure the round trip.
        tokio::time::sleep(ms(3_000)).await;
        nodes[0].disk.timing.slow_down(flush);
        let before = log_end(&nodes[0]);
        let later = async {
            tokio::time::sleep(ms(6)).await;
            latency(&mut second, mode).await
        };
        let during_first_round = async {
            tokio::time::sleep(ms(18)).await;
            log_end(&nodes[0]) - before
        };
        let (_, _, appended) = tokio::join!(latency(&mut first, mode), later, during_first_round);
        assert_eq!(appended, entries, "{mode}, flushes of {flush:?}");
        server.stop().await;
    }
}

#[scenario]
async fn first_record_after_a_change_of_the_mode_has_the_new_ack_point() {
    let (nodes, server) = start(&FOLLOWERS, false).await;
    let (topic, mut client) = (MODES[1], server.client().await);
    assert_eq!(send(&mut client, topic).await, Fast);
    for (mode, expected) in [("sync-sync", Slow), ("async-async", Fast), ("sync-sync", Slow)] {
        let changes = configs(mode).map(|(key, value)| ConfigChange::Set(key.to_owned(), value.to_owned()));
        nodes[0]
            .controller()
            .alter_topic_config(topic.to_owned(), ConfigEdit::Changes(changes.into()), false)
            .await
            .unwrap();
        assert_eq!(send(&mut client, topic).await, expected, "{mode}");
    }
    assert_eq!(values(&fetch(&mut client, topic, 0).await.records).len(), 4);
}

#[scenario]
async fn acknowledged_record_is_invisible_until_a_follower_has_it() {
    let (_nodes, server) = start(&FOLLOWERS, true).await;
    let (topic, mut client, sent_at) = (MODES[3], server.client().await, Instant::now());
    assert_eq!(send(&mut client, topic).await, Fast);
    let early = fetch(&mut client, topic, 0).await;
    assert_eq!((early.high_watermark, values(&early.records).len()), (0, 0));
    assert_eq!(values(&fetch(&mut client, topic, 30_000).await.records), ["value"]);
    assert!(sent_at.elapsed() >= SLOW_FLUSH, "visible after {:?}", sent_at.elapsed());
}

#[scenario]
async fn spare_follower_gets_few_appends_until_the_needed_one_stalls() {
    let (nodes, server) = start(&[], false).await;
    set_distance(&nodes[0], &nodes[2], Duration::from_millis(4));
    let (topic, mut client) = (MODES[0], server.client().await);
    for _ in 0..10 {
        latency(&mut client, topic).await;
    }
    let (started_at, mut ends) = (Instant::now(), vec![log_end(&nodes[2])]);
    // The loop ends just after an append, so most of the next hold remains.
    while ends.len() <= 5 {
        latency(&mut client, topic).await;
        ends.push(log_end(&nodes[2]));
        ends.dedup();
    }
    assert!(started_at.elapsed() >= Duration::from_millis(120), "five appends in {:?}", started_at.elapsed());
    nodes[1].disk.hold_flushes();
    let stalled = latency(&mut client, topic).await;
    assert!(stalled <= Duration::from_millis(10 + 8 + 10), "{stalled:?} exceeds the hedge, a round trip and the hops");
    nodes[1].disk.release_flushes();
}

#[scenario]
async fn slow_produce_has_its_stage_and_a_long_poll_is_not_slow() {
    for (held_nodes, topic, expected) in
        [(&LEADER[..], MODES[2], Stage::Flush), (&FOLLOWERS, MODES[0], Stage::Follower)]
    {
        let (nodes, server) = start(&[], false).await;
        let mut client = server.client().await;
        fetch(&mut client, topic, 1_000).await;
        latency(&mut client, topic).await;
        held_nodes.iter().for_each(|node| nodes[*node].disk.hold_flushes());
        let release = async {
            tokio::time::sleep(Duration::from_millis(600)).await;
            held_nodes.iter().for_each(|node| nodes[*node].disk.release_flushes());
        };
        tokio::join!(latency(&mut client, topic), release);
        let counts = Stage::ALL.map(|stage| nodes[0].resources().slow_requests(stage));
        assert_eq!(counts, Stage::ALL.map(|stage| u64::from(stage == expected)), "{topic}");
        server.stop().await;
    }
}

fn configs(mode: &str) -> [(&str, &str); 2] {
    let (replication, flush) = mode.split_once('-').unwrap();
    [("duolog.replication", replication), ("duolog.flush", flush)]
}

/// Three nodes with one topic per mode, and the front end of their leader.
async fn start(slow_nodes: &[usize], drops_marks: bool) -> ([Rc<TestNode>; 3], TestServer) {
    let nodes = TestNode::cluster(&|_, options| options.drop_received_marks = drops_marks).map(Rc::new);
    MODES.iter().for_each(|mode| nodes[0].create_topic(mode, 1, &configs(mode)));
    slow_nodes.iter().for_each(|node| nodes[*node].disk.timing.slow_down(SLOW_FLUSH));
    let server = TestServer::start(nodes[0].clone()).await;
    (nodes, server)
}

fn set_distance(a: &TestNode, b: &TestNode, one_way: Duration) {
    links().set_latency_between(a.runtime().process().host(), b.runtime().process().host(), Some(one_way));
}

/// The last index in the node's log of the data group.
fn log_end(node: &TestNode) -> u64 {
    let group = node.replication().groups().find(|group| !group.id().is_system()).unwrap();
    group.log().last().map_or(0, |(_, index)| index.0)
}

async fn latency(client: &mut Client, topic: &str) -> Duration {
    let (mut request, sent_at) = (produce(-1, 0, "value"), Instant::now());
    request.topic_data[0].name = name(topic);
    assert_eq!(client.call(9, request).await.responses[0].partition_responses[0].error_code, 0);
    sent_at.elapsed()
}

async fn send(client: &mut Client, topic: &str) -> Speed {
    match latency(client, topic).await {
        latency if latency <= FAST_MAX => Fast,
        latency if latency >= SLOW_FLUSH => Slow,
        latency => panic!("{topic} took {latency:?}"),
    }
}

async fn fetch(client: &mut Client, topic: &str, wait_ms_max: i32) -> PartitionData {
    let mut request = long_poll(0, wait_ms_max);
    request.topics[0].topic = name(topic);
    client.call(12, request).await.responses.remove(0).partitions.remove(0)
}
