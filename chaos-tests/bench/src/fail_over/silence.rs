//! The waits of producers and consumers whose leader falls silent, and closes no connection.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use duolog_local_cluster::Ports;
use rustix::process::Signal;

use super::firewall::{Firewall, in_namespace};
use super::haproxy::{self, HaProxy};
use super::probes::{Probes, Programs, Traffic};
use super::{KAFKA_LIBRARIES, METADATA_REST, NODES, Run, TOPIC, create_topic};
use crate::duolog::Duolog;
use crate::report::Report;
use crate::side::send_signal;

const ROLES: [&str; 4] = ["producer", "producer_tuned", "consumer", "consumer_tuned"];

/// The node's kernel still accepts connections and acknowledges packets.
pub fn freeze(run: &Run, report: &mut Report) -> Result<()> {
    measure(run, &Programs::install(&run.lab.dir)?, None, report)
}

/// The node is frozen, and a firewall drops the packets of its ports. It is like a dead machine.
pub fn drop_packets(run: &Run, report: &mut Report) -> Result<()> {
    let programs = Programs::install(&run.lab.dir)?;
    in_namespace(|firewall| measure(run, &programs, Some(firewall), report))
}

fn measure(run: &Run, programs: &Programs, firewall: Option<&Firewall>, report: &mut Report) -> Result<()> {
    let clusters = run.clusters(haproxy::setup());
    for (name, cluster) in (0..run.lab.rounds).flat_map(|_| &clusters) {
        cluster.start()?;
        let haproxy = HaProxy::start(cluster)?;
        let mut probes = start_probes(programs, cluster, &haproxy)?;
        sleep(METADATA_REST);
        let leader = cluster.leader(TOPIC)?;
        if let Some(firewall) = firewall {
            block(firewall, cluster.ports().nth(leader as usize).context("the leader is not a node")?)?;
        }
        send_signal(cluster.pid(leader)?, Signal::STOP)?;
        report.add(run.case, name, probes.measure()?)?;
        if let Some(firewall) = firewall {
            firewall.open()?;
        }
        drop(probes);
        cluster.stop()?;
    }
    Ok(())
}

fn start_probes(programs: &Programs, cluster: &Duolog, haproxy: &HaProxy) -> Result<Probes> {
    let consumers_topic = create_topic_at(cluster, create_topic(cluster, TOPIC)?)?;
    let traffic = Traffic { producers_topic: TOPIC.into(), consumers_topic, pause: Duration::from_millis(100) };
    let mut probes = Probes::default();
    probes.add(programs, "franz_go", &["eager"], &cluster.bootstrap(), &traffic)?;
    for library in KAFKA_LIBRARIES {
        probes.add(programs, library, &ROLES, &cluster.bootstrap(), &traffic)?;
    }
    // One client for each node that HAProxy may choose.
    probes.add(programs, "classic", &ROLES.map(|role| [role; NODES as usize]).concat(), &haproxy.address, &traffic)?;
    probes.await_success(Instant::now())?;
    Ok(probes)
}

/// Creates topics until one has this leader, and returns its name.
fn create_topic_at(cluster: &Duolog, leader: u32) -> Result<String> {
    for name in (0..30).map(|index| format!("feed-{index}")) {
        if create_topic(cluster, &name)? == leader {
            return Ok(name);
        }
    }
    bail!("node {leader} leads no new topic")
}

fn block(firewall: &Firewall, ports: Ports) -> Result<()> {
    let (Ports { kafka, http, grpc, .. }, remoting) = (ports, haproxy::listener_port(ports));
    let set = format!("{{ {kafka}, {http}, {grpc}, {remoting}-{} }}", remoting + haproxy::PORT_COUNT - 1);
    firewall.drop_packets(&[format!("tcp dport {set}"), format!("tcp sport {set}")])
}
