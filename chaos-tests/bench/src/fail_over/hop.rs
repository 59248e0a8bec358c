//! The cost of HAProxy: classic sends through it, relative to direct sends on the same cluster.

use anyhow::Result;

use super::haproxy::{self, HaProxy};
use super::{Run, TOPIC};
use crate::duolog::Durability;
use crate::load::LoadProcess;
use crate::report::Report;
use crate::table::{CPU, RATE};

const WARM_UP_SECONDS: u32 = 15;

pub fn measure(run: &Run, report: &mut Report) -> Result<()> {
    let mut tool = LoadProcess::spawn(run.script.command().arg("classic-load"))?;
    for (name, cluster) in run.clusters(haproxy::setup()) {
        cluster.start()?;
        cluster.create_topic(TOPIC, 8, Durability::SyncSync, &[])?;
        let (haproxy, nodes) = (HaProxy::start(&cluster)?, cluster.name_servers());
        let servers = [cluster.pids(), vec![haproxy.process.pid()]].concat();
        let mut send = |endpoints: &str, in_flight: u32, seconds: u32| {
            tool.write_line(&format!(
                "send seconds={seconds} inflight={in_flight} topic={TOPIC} endpoints={endpoints}"
            ))?;
            tool.measure(&servers)
        };
        send(&nodes, 256, WARM_UP_SECONDS)?;
        for round in 0..run.lab.rounds {
            for in_flight in [1, 256] {
                let mut send = |endpoints| send(endpoints, in_flight, run.lab.seconds);
                let (direct, balanced);
                if round % 2 == 0 {
                    (balanced, direct) = (send(&haproxy.address)?, send(&nodes)?);
                } else {
                    (direct, balanced) = (send(&nodes)?, send(&haproxy.address)?);
                }
                let figures = balanced.relative_to(&direct, "direct", &[RATE, CPU, "p50_ms", "p99_ms"])?;
                report.add(&format!("{}-{in_flight}", run.case), name, figures)?;
            }
        }
        cluster.stop()?;
    }
    Ok(())
}
