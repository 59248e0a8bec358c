//! Ack points of the four durability modes, with real processes. One or two nodes have a slow disk, and only the modes
//! that wait for those disks slow down.
//!
//! ```text
//!                                     s/s       s/a       a/s       a/a
//!                                     committed received  flushed   appended
//!   leader slow                       fast      fast      >= 250    fast
//!   both followers slow               >= 250    fast      fast      fast
//!   the same, their marks dropped     >= 250    >= 250    fast      fast
//! ```

use std::time::{Duration, Instant};

use crate::common::{Client, Cluster, LIMIT, Layout, ProduceResult, duolog, show, wait_for};

const MODES: [&str; 4] = ["sync-sync", "sync-async", "async-sync", "async-async"];
const FAST_MAX: Duration = Duration::from_millis(150);
const SLOW_MIN: Duration = Duration::from_millis(250);
const RECORD_INTERVAL: Duration = Duration::from_millis(100);
const RECORDS: usize = 24;
const MEASUREMENTS_MAX: usize = 10;
/// The data group's preferred leader.
const LEADER: u64 = 1;

/// A candidate must flush its vote well within an election timeout.
const TIMES: &str =
    "[raft]\nheartbeat_interval_ms = 100\nelection_timeout_min_ms = 1500\nelection_timeout_max_ms = 2000\n";
const QUICK: &str = "";
const SLOW: &str = "[testing]\nflush_delay_ms = 300\n";
const SLOW_AND_SILENT: &str = "[testing]\nflush_delay_ms = 300\ndrop_received_marks = true\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Speed {
    Fast,
    Slow,
}
use Speed::{Fast, Slow};

impl Speed {
    fn fits(self, p50: Duration) -> bool {
        match self {
            Fast => p50 < FAST_MAX,
            Slow => p50 >= SLOW_MIN,
        }
    }

    /// The minimum of several measurements. A busy machine can only make them slower.
    fn measured(self, mut p50: impl FnMut() -> Duration) -> Duration {
        let first = p50();
        (1..MEASUREMENTS_MAX).fold(first, |best, _| if self.fits(best) { best } else { best.min(p50()) })
    }
}

struct Case {
    name: &'static str,
    leader: &'static str,
    followers: &'static str,
    expected: [Speed; 4],
}

const CASES: [Case; 3] = [
    Case { name: "leader slow", leader: SLOW, followers: QUICK, expected: [Fast, Fast, Slow, Fast] },
    Case { name: "both followers slow", leader: QUICK, followers: SLOW, expected: [Slow, Fast, Fast, Fast] },
    Case {
        name: "followers slow, marks dropped",
        leader: QUICK,
        followers: SLOW_AND_SILENT,
        expected: [Slow, Slow, Fast, Fast],
    },
];

#[test]
fn each_mode_waits_for_its_own_ack_point() {
    let [a, b, c, d] = MODES;
    show(&format!(
        "\nack p50 in ms of {RECORDS} records, one per {RECORD_INTERVAL:?}; a slow disk adds 300 ms to a flush"
    ));
    show(&format!("{:<30} {a:>11} {b:>11} {c:>11} {d:>11}", ""));
    let mut wrong = Vec::new();
    for case in &CASES {
        let cluster = start(case);
        let p50 = measure(&cluster, case.expected);
        let ms: Vec<String> = p50.iter().map(|p50| format!("{:>11.1}", p50.as_secs_f64() * 1e3)).collect();
        show(&format!("{:<30} {}", case.name, ms.join(" ")));
        for ((mode, expected), p50) in MODES.iter().zip(case.expected).zip(p50) {
            if !expected.fits(p50) {
                wrong.push(format!("{}, {mode}: {p50:?} is not {expected:?}", case.name));
            }
        }
        if case.followers == SLOW {
            a_topic_changes_its_mode_while_it_is_used(&cluster);
        }
        if case.followers == SLOW_AND_SILENT {
            an_acknowledged_record_is_invisible_until_a_follower_has_it(&cluster);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A cluster with the leader that the case needs, and one topic per mode.
fn start(case: &Case) -> Cluster {
    // One data group, so that one node leads all topics.
    let mut cluster = Cluster::down(Layout { nodes: 3, broker_groups: 2, tables: "" });
    for id in 0..3 {
        let node = cluster.node_mut(id);
        node.configure(&format!("{TIMES}{}", if id == LEADER { case.leader } else { case.followers }));
        node.start();
    }
    cluster.wait_ready();
    let mut client = cluster.node(LEADER).client();
    for mode in MODES {
        let (replication, flush) = mode.split_once('-').expect("two words");
        client.create_topic(mode, &[("duolog.replication", replication), ("duolog.flush", flush)]);
    }
    wait_for("the preferred node leads", || leads_everything(&mut client));
    cluster
}

fn leads_everything(client: &mut Client) -> bool {
    MODES.iter().all(|mode| client.leader(mode) == Some(LEADER))
}

/// The p50 latency of each mode. The modes run concurrently and must not delay each other.
fn measure(cluster: &Cluster, expected: [Speed; 4]) -> Vec<Duration> {
    let of_mode = |mode: &str, expected: Speed| {
        let mut client = cluster.node(LEADER).client();
        expected.measured(|| {
            let produced = client.produce_steadily(mode, 0..RECORDS, RECORD_INTERVAL);
            assert!(produced.iter().all(|produced| produced.error_code == 0), "{mode}: {produced:?}");
            median(&produced)
        })
    };
    let p50 = std::thread::scope(|scope| {
        let modes = [0, 1, 2, 3].map(|at| (MODES[at], expected[at]));
        let running = modes.map(|(mode, expected)| scope.spawn(move || of_mode(mode, expected)));
        running.map(|thread| thread.join().expect("the mode was measured")).to_vec()
    });
    assert!(leads_everything(&mut cluster.node(LEADER).client()), "leadership moved during the measurement");
    p50
}

fn median(produced: &[ProduceResult]) -> Duration {
    let mut times: Vec<Duration> = produced.iter().map(|produced| produced.took).collect();
    times.sort_unstable();
    times[times.len() / 2]
}

/// The first batch after the change is acknowledged at the new mode's ack point.
fn a_topic_changes_its_mode_while_it_is_used(cluster: &Cluster) {
    const TOPIC: &str = MODES[1];
    let mut client = cluster.node(LEADER).client();
    let address = format!("127.0.0.1:{}", cluster.node(LEADER).ports.kafka);
    let mut count = client.fetch_all(TOPIC).len();
    for (durability, expected) in [("sync/sync", Slow), ("async/async", Fast), ("sync/sync", Slow)] {
        let altered = duolog(&["topic", "alter", TOPIC, "--durability", durability, "--bootstrap", &address]);
        assert!(altered.status.success(), "{altered:?}");
        let p50 = expected.measured(|| {
            count += 5;
            median(&client.produce_steadily(TOPIC, count - 5..count, RECORD_INTERVAL))
        });
        assert!(expected.fits(p50), "{durability}: {p50:?} is not {expected:?}");
    }
    assert_eq!(client.fetch_all(TOPIC).len(), count, "every change keeps what was there");
}

/// Followers take 300 ms to flush and send no received marks. A fetch that completes within 250 ms of the produce
/// request therefore precedes any follower's acknowledgement.
fn an_acknowledged_record_is_invisible_until_a_follower_has_it(cluster: &Cluster) {
    const TOPIC: &str = MODES[3];
    let mut client = cluster.node(LEADER).client();
    let mut looks = 0;
    wait_for("a fetch fast enough to be conclusive", || {
        let begin = Instant::now();
        let produced = client.produce(TOPIC, "invisible").expect("a response to Produce");
        assert_eq!(produced.error_code, 0);
        let early = client.fetch(TOPIC, produced.offset, Duration::ZERO).expect("a response to Fetch");
        let quick = begin.elapsed() < SLOW_MIN;
        if quick {
            looks += 1;
            assert!(early.values.is_empty() && early.high_watermark <= produced.offset, "{early:?} after {produced:?}");
        }
        let late = client.fetch(TOPIC, produced.offset, LIMIT / 2).expect("a response to Fetch");
        assert_eq!(late.values, ["invisible"], "an acknowledged record becomes visible");
        assert!(begin.elapsed() >= SLOW_MIN, "visible after {:?}, before a follower had it", begin.elapsed());
        looks >= 3
    });
}
