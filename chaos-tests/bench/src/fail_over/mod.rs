//! The fail-over cases. Each has its own ports, so that they can run at the same time with different values of `--dir`.

mod classic;
mod cut;
mod elections;
mod firewall;
mod haproxy;
mod hop;
mod kill;
mod outage;
mod phases;
mod placement;
mod probes;
mod silence;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::Lab;
use crate::duolog::{Duolog, Durability, Setup};
use crate::report::{BASELINE, DUOLOG, Report};
use crate::script::Script;
use probes::Traffic;

type Measure = fn(&Run, &mut Report) -> Result<()>;

/// The name, the first port id and the function of each case. Ids that are 12 apart give two clusters ports of their own.
pub struct Cases(&'static [(&'static str, u16, Measure)]);

pub const OF_KAFKA: Cases = Cases(&[
    ("fail-over-kill", 12, kill::measure),
    ("fail-over-freeze", 24, silence::freeze),
    ("fail-over-drop", 36, silence::drop_packets),
    ("elections", 48, elections::under_full_load),
    ("elections-busy", 60, elections::beside_busy_loops),
    ("elections-slow-disks", 96, elections::on_slow_disks),
    ("fail-over-cut", 108, cut::measure),
    ("fail-over-hung-disk", 120, outage::hung_disk),
    ("fail-over-dns", 132, outage::kill_without_dns),
    ("fail-over-wide-kill", 144, kill::wide_kill),
    ("fail-over-wide-transfer", 156, kill::wide_transfer),
]);
pub const OF_ROCKETMQ: Cases = Cases(&[("fail-over-classic", 72, classic::measure), ("haproxy-hop", 84, hop::measure)]);

const NODES: u16 = 3;
const KAFKA_LIBRARIES: [&str; 3] = ["java", "librdkafka", "franz_go"];
const TOPIC: &str = "probes";
const RETURN_LIMIT: Duration = Duration::from_secs(60);
/// franz-go requests metadata at most every five seconds. An earlier request must not delay the one after the fault.
const METADATA_REST: Duration = Duration::from_secs(6);

impl Cases {
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(name, ..)| (*name).to_owned())
    }

    pub fn run(&self, script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
        self.0.iter().filter(|(name, ..)| lab.has_case(name)).try_for_each(|&(case, first_port_id, measure)| {
            measure(&Run { case, first_port_id, script, lab }, report).with_context(|| format!("case {case}"))
        })
    }
}

/// The run of one case. After a failure, the logs of its nodes stay in the directory.
struct Run<'a> {
    case: &'static str,
    first_port_id: u16,
    script: &'a Script,
    lab: &'a Lab,
}

impl Run<'_> {
    /// Duolog and the baseline, if any. Neither is started.
    fn clusters(&self, setup: Setup) -> Vec<(&'static str, Duolog)> {
        let setup = Setup { round_trip_ms: self.lab.round_trip_ms, ..setup };
        let cluster = |name, binary: &Path, first| {
            (name, Duolog::new(binary, self.lab.dir.join(name), first..first + NODES, setup.clone()))
        };
        let baseline = self.lab.baseline.iter().map(|binary| cluster(BASELINE, binary, self.first_port_id + NODES));
        [cluster(DUOLOG, &self.lab.server, self.first_port_id)].into_iter().chain(baseline).collect()
    }
}

/// The traffic of the cases that kill a node.
fn frequent_sends() -> Traffic {
    Traffic { producers_topic: TOPIC.into(), consumers_topic: TOPIC.into(), pause: Duration::from_millis(10) }
}

/// Creates a topic of one partition, and returns its leader.
fn create_topic(cluster: &Duolog, name: &str) -> Result<u32> {
    cluster.create_topic(name, 1, Durability::SyncSync, &[])?;
    cluster.leader(name)
}

/// Waits until the balancer has given [`TOPIC`] back to its first leader, so that no transfer coincides with the next fault.
fn await_return(cluster: &Duolog, node: u32) -> Result<()> {
    let begin = Instant::now();
    while !cluster.leader(TOPIC).is_ok_and(|leader| leader == node) {
        ensure!(begin.elapsed() < RETURN_LIMIT, "node {node} is not the leader after {} s", RETURN_LIMIT.as_secs());
        sleep(Duration::from_millis(500));
    }
    Ok(())
}
