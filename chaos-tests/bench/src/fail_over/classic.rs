//! The waits of classic producers with one queue after kill -9 of its leader: Duolog behind HAProxy, and RocketMQ under a controller.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use super::haproxy::{self, HaProxy};
use super::phases::Phases;
use super::probes::{Probes, Programs};
use super::{NODES, Run, TOPIC, await_return, create_topic, frequent_sends};
use crate::duolog::Durability;
use crate::report::{PEER, Report};
use crate::rocketmq::side::{Client, MessageType, Topic};
use crate::round::while_running;
use crate::side::{Side, send_signal};

/// The client's `pollNameServerInterval`.
const ROUTE_INTERVAL: Duration = Duration::from_secs(30);
const LEAD_IN: Duration = Duration::from_secs(1);

pub fn measure(run: &Run, report: &mut Report) -> Result<()> {
    let programs = Programs::install(&run.lab.dir)?;
    for (name, cluster) in run.clusters(haproxy::setup()) {
        cluster.start()?;
        let (leader, haproxy) = (create_topic(&cluster, TOPIC)?, HaProxy::start(&cluster)?);
        for _ in 0..run.lab.kills {
            await_return(&cluster, leader)?;
            // The producers of the previous kill would all be connected to the other nodes.
            let mut probes = start_producers(&programs, &haproxy.address)?;
            sleep(LEAD_IN);
            send_signal(cluster.pid(cluster.leader(TOPIC)?)?, Signal::KILL)?;
            report.add(run.case, name, probes.measure()?)?;
            cluster.restart_exited()?;
        }
        cluster.stop()?;
    }
    if run.lab.has_peer { measure_rocketmq(run, &programs, report) } else { Ok(()) }
}

fn measure_rocketmq(run: &Run, programs: &Programs, report: &mut Report) -> Result<()> {
    let side = Side::Peer { script: run.script.clone().with("ROCKETMQ_PROXY", "none"), nodes: NODES };
    while_running(&side, || {
        let topic = Topic { message_type: MessageType::Normal, partitions: 1, durability: Durability::SyncSync };
        side.create_topics(&[(TOPIC.to_owned(), topic)])?;
        let mut probes = start_producers(programs, &side.endpoints(Client::Classic))?;
        let mut phases = Phases::new(ROUTE_INTERVAL, run.lab.kills);
        // The slaves copy the master's topics every few seconds.
        sleep(Duration::from_secs(10));
        for _ in 0..run.lab.kills {
            run.script.call_unread(&["restart-brokers"])?;
            let master = side.leader_pid(TOPIC)?;
            probes.await_success(Instant::now())?;
            phases.await_next();
            send_signal(master, Signal::KILL)?;
            report.add(run.case, PEER, probes.measure()?)?;
        }
        Ok(())
    })
}

/// One producer for each node that HAProxy may choose.
fn start_producers(programs: &Programs, name_server: &str) -> Result<Probes> {
    let mut probes = Probes::default();
    probes.add(programs, "classic", &["producer"; NODES as usize], name_server, &frequent_sends())?;
    probes.await_success(Instant::now())?;
    Ok(probes)
}
