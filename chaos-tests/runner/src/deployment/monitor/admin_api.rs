//! The monitor of a Duolog cluster.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_admin_api::{Cluster, DurabilityReport, HealthStatus, StateHashes, StopCheck};
use duolog_checker::history::Event;
use duolog_checker::recorder::Recorder;
use duolog_types::quick_build_notice;

use super::{Monitor, Node, QUERY_LIMIT, Survey};
use crate::client::deployment::Deployment;
use crate::load::Load;
use crate::observe::STATE_HASH_LIMIT;

const HASH_ATTEMPTS: u32 = 5;
const HASH_INTERVAL: Duration = Duration::from_secs(1);
/// The clock of an emulated machine may be this many times slower than the runner's. Its uptime must not look like a restart.
const CLOCK_SLOWDOWN_EMULATED: u32 = 5;

pub struct AdminApi<'a> {
    deployment: &'a Deployment,
    epoch: Instant,
    clock_slowdown: u32,
}

impl<'a> AdminApi<'a> {
    pub fn new(deployment: &'a Deployment, load: Option<Load>) -> Self {
        let clock_slowdown = if load == Some(Load::Emulated) { CLOCK_SLOWDOWN_EMULATED } else { 1 };
        Self { deployment, epoch: Instant::now(), clock_slowdown }
    }

    /// The least time that has passed on the nodes' clocks.
    fn elapsed_ms(&self) -> i64 {
        (self.epoch.elapsed() / self.clock_slowdown).as_millis() as i64
    }

    /// The load that suits the nodes' build.
    pub fn load(&self) -> Result<Load> {
        let Cluster { nodes, .. } = self.deployment.get("/cluster", QUERY_LIMIT)?;
        let is_quick = nodes.iter().any(|node| node.version.as_deref().and_then(quick_build_notice).is_some());
        Ok(if is_quick { Load::Light } else { Load::Full })
    }

    /// Records the state hashes of each broker group whose replicas are at one log index. Other clients may prevent that.
    pub fn compare_replicas(&self, recorder: &Recorder) -> Result<()> {
        let (mut compared, mut gaps) = (BTreeSet::new(), Vec::new());
        for _ in 0..HASH_ATTEMPTS {
            let StateHashes { nodes, warnings } = self.deployment.get("/cluster/state-hashes", STATE_HASH_LIMIT)?;
            gaps = warnings;
            let all = nodes.iter().flat_map(|node| node.broker_groups.iter().map(|state| (node.node_id as u32, state)));
            let mut replicas = Vec::from_iter(all.filter(|(_, state)| !compared.contains(&state.broker_group)));
            replicas.sort_by_key(|(_, state)| state.broker_group);
            for group in replicas.chunk_by(|a, b| a.1.broker_group == b.1.broker_group) {
                let (broker_group, index) = (group[0].1.broker_group, group[0].1.applied_index);
                if group.iter().any(|(_, state)| state.applied_index != index) {
                    gaps.push(format!("the replicas of broker group {broker_group} are at different log indexes"));
                    continue;
                }
                compared.insert(broker_group);
                for &(node, state) in group {
                    let (applied_index, hash) = (index.unwrap_or(0), state.hash.clone());
                    recorder.record(Event::StateHash { node, broker_group, applied_index, hash });
                }
            }
            if gaps.is_empty() {
                return Ok(());
            }
            std::thread::sleep(HASH_INTERVAL);
        }
        anyhow::bail!("{}", gaps.join("; "))
    }

    fn stop_check(&self, node: u32) -> Result<StopCheck> {
        self.deployment.get(&format!("/nodes/{node}/can-stop"), QUERY_LIMIT)
    }
}

impl Monitor for AdminApi<'_> {
    fn survey(&self) -> Result<Survey> {
        let sent_ms = self.elapsed_ms();
        let Cluster { nodes, health, .. } = self.deployment.get("/cluster", QUERY_LIMIT)?;
        let received_ms = self.elapsed_ms();
        let running = nodes.iter().filter_map(|node| {
            let uptime_ms = node.uptime_ms? as i64;
            Some((node.id as u32, Some(sent_ms - uptime_ms..received_ms - uptime_ms)))
        });
        let problems = health.problems.into_iter().filter(|problem| problem.status != HealthStatus::Healthy);
        Ok(Survey { running: running.collect(), problems: problems.map(|problem| problem.message).collect() })
    }

    fn obstacles(&self, node: u32) -> Result<Vec<String>> {
        Ok(self.stop_check(node)?.reasons)
    }

    fn risks(&self, nodes: &[Node]) -> Result<Vec<String>> {
        let DurabilityReport { topics, .. } = self.deployment.get("/durability", QUERY_LIMIT)?;
        let mut risks = BTreeSet::new();
        for topic in topics {
            let survives = topic.mode.survives;
            let loss =
                [survives.kill_of_minority, survives.power_loss_of_one_machine].into_iter().find(|case| !case.kept);
            if let Some(text) = loss.map(|case| case.text).or(topic.note) {
                risks.insert(format!("{} ({}): {text}", topic.topic, topic.mode.durability));
            }
        }
        for node in nodes {
            risks.extend(self.stop_check(node.id)?.warnings);
        }
        Ok(risks.into_iter().collect())
    }
}
