//! The waits of clients whose node is cut off from its peers, while they still reach it.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::firewall::{Firewall, in_namespace};
use super::haproxy::{self, HaProxy};
use super::placement::{Placement, with_longest_wait};
use super::probes::{Probes, Programs};
use super::{NODES, Run};
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::preload;
use crate::report::{PEER, Report};
use crate::round::while_running;
use crate::side::Side;

/// The limit exceeds five minutes, after which Kafka's clients refresh their metadata and librdkafka's records expire.
const CUT_LENGTH: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(330);

pub fn measure(run: &Run, report: &mut Report) -> Result<()> {
    let programs = &Programs::install(&run.lab.dir)?;
    let library = preload::build("mark_sockets", &run.lab.dir)?;
    in_namespace(|firewall| {
        let cut = Cut { programs, firewall };
        if run.lab.has_peer {
            let script = run.script.clone().with("KAFKA_CLUSTER", run.case).with("LD_PRELOAD", &library);
            let kafka = Side::Peer { script, nodes: NODES };
            while_running(&kafka, || {
                (0..run.lab.outages).try_for_each(|fault| report.add(run.case, PEER, cut.on_kafka(&kafka, fault)?))
            })?;
        }
        let clusters = run.clusters(Setup { preload: Some(library), ..haproxy::setup() });
        for fault in 0..run.lab.outages {
            for (name, cluster) in &clusters {
                cluster.start()?;
                report.add(run.case, name, cut.on_duolog(cluster, fault)?)?;
                cluster.stop()?;
            }
        }
        Ok(())
    })
}

struct Cut<'a> {
    programs: &'a Programs,
    firewall: &'a Firewall,
}

impl Cut<'_> {
    fn on_kafka(&self, kafka: &Side, fault: u32) -> Result<Figures> {
        let placement = Placement::find(self.programs, &kafka.bootstrap()?, fault)?;
        self.inject(&placement, placement.start_probes(self.programs)?, kafka.pids()?)
    }

    fn on_duolog(&self, cluster: &Duolog, fault: u32) -> Result<Figures> {
        let haproxy = HaProxy::start(cluster)?;
        let placement = Placement::find(self.programs, &cluster.bootstrap(), fault)?;
        let mut probes = placement.start_probes(self.programs)?;
        // A classic client may be connected to any node, as its name server or through HAProxy.
        let classic_roles = [["producer"; NODES as usize], ["consumer"; NODES as usize]].concat();
        for (library, roles, addresses) in [
            ("grpc", &["producer", "consumer"][..], &cluster.endpoints()),
            ("classic", &classic_roles, &cluster.name_servers()),
            ("classic_haproxy", &classic_roles, &haproxy.address),
        ] {
            probes.add(self.programs, library, roles, addresses, &placement.traffic)?;
            probes.await_success(Instant::now())?;
        }
        self.inject(&placement, probes, cluster.pids())
    }

    /// `pids` are in the order of the nodes.
    fn inject(&self, placement: &Placement, mut probes: Probes, mut pids: Vec<u32>) -> Result<Figures> {
        ensure!(pids.len() == usize::from(NODES), "a node has exited");
        placement.settle(self.programs)?;
        let victim = pids.remove(placement.node as usize);
        // On loopback, a packet keeps the mark of the socket that sent it.
        let link = |from: u32, to: u32| format!("meta mark {from} socket mark {to}");
        let links: Vec<_> = pids.into_iter().flat_map(|peer| [link(victim, peer), link(peer, victim)]).collect();
        self.firewall.drop_packets(&links)?;
        let figures = probes.measure_within(CUT_LENGTH)?;
        self.firewall.open()?;
        with_longest_wait(figures)
    }
}
