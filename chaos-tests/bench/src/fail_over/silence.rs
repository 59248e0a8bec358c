//! The waits of producers and consumers whose leader falls silent, and closes no connection.

use std::io;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use duolog_local_cluster::Ports;
use rustix::process::Signal;

use super::haproxy::{self, HaProxy};
use super::probes::{Probes, Programs, Traffic};
use super::{METADATA_REST, NODES, Run, TOPIC, create_topic};
use crate::duolog::Duolog;
use crate::report::Report;
use crate::side::send_signal;

const ROLES: [&str; 4] = ["producer", "producer_tuned", "consumer", "consumer_tuned"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The node's kernel still accepts connections and acknowledges packets.
    Freeze,
    /// The node is frozen, and a firewall drops the packets of its ports. It is like a dead machine.
    DroppedPackets,
}

pub fn freeze(run: &Run, report: &mut Report) -> Result<()> {
    measure(run, &Programs::install(&run.lab.dir)?, Fault::Freeze, report)
}

/// Runs on a thread with its own network namespace, which its child processes inherit.
pub fn drop_packets(run: &Run, report: &mut Report) -> Result<()> {
    let programs = Programs::install(&run.lab.dir)?;
    let in_namespace = || {
        // SAFETY: the call takes no pointer, and affects only this thread.
        if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
            bail!("cannot create a network namespace: {}. Run this case as root", io::Error::last_os_error());
        }
        execute("ip link set lo up")?;
        // A drop in the output hook would be reported to the sender.
        execute("nft add table ip bench ; add chain ip bench input { type filter hook input priority 0 ; }")?;
        measure(run, &programs, Fault::DroppedPackets, report)
    };
    thread::scope(|scope| scope.spawn(in_namespace).join().expect("the case does not panic"))
}

fn measure(run: &Run, programs: &Programs, fault: Fault, report: &mut Report) -> Result<()> {
    let clusters = run.clusters(haproxy::setup());
    for (name, cluster) in (0..run.lab.rounds).flat_map(|_| &clusters) {
        cluster.start()?;
        let haproxy = HaProxy::start(cluster)?;
        let mut probes = start_probes(programs, cluster, &haproxy)?;
        sleep(METADATA_REST);
        let leader = cluster.leader(TOPIC)?;
        if fault == Fault::DroppedPackets {
            block(cluster.ports().nth(leader as usize).context("the leader is not a node")?)?;
        }
        send_signal(cluster.pid(leader)?, Signal::STOP)?;
        report.add(run.case, name, probes.measure()?)?;
        if fault == Fault::DroppedPackets {
            execute("nft flush chain ip bench input")?;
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
    for library in ["java", "librdkafka", "franz_go"] {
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

fn block(ports: Ports) -> Result<()> {
    let (Ports { kafka, http, grpc, .. }, remoting) = (ports, haproxy::listener_port(ports));
    let set = format!("{{ {kafka}, {http}, {grpc}, {remoting}-{} }}", remoting + haproxy::PORT_COUNT - 1);
    let rule = "add rule ip bench input tcp";
    execute(&format!("nft {rule} dport {set} drop ; {rule} sport {set} drop"))
}

fn execute(line: &str) -> Result<()> {
    let words: Vec<&str> = line.split(' ').collect();
    let status = Command::new(words[0]).args(&words[1..]).status();
    let status = status.with_context(|| format!("this case needs iproute2 and nftables: cannot run `{}`", words[0]))?;
    ensure!(status.success(), "`{line}` failed ({status})");
    Ok(())
}
