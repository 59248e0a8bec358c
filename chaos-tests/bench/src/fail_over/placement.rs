//! Kafka clients whose partition leader and group coordinator are all on one node.

use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::probes::{Probes, Programs, Traffic};
use super::{KAFKA_LIBRARIES, METADATA_REST, NODES};
use crate::figures::Figures;

#[derive(PartialEq, Eq)]
pub struct Placement {
    pub node: u32,
    pub traffic: Traffic,
    /// One for each library.
    groups: Vec<String>,
    bootstrap: String,
    fault: u32,
}

impl Placement {
    /// Creates the topics for the fault with this number. The nodes take turns, because one also leads the metadata.
    pub fn find(programs: &Programs, bootstrap: &str, fault: u32) -> Result<Placement> {
        let node = fault % u32::from(NODES);
        let mut command = programs.command("placement");
        command.args([bootstrap, &node.to_string(), &format!("probes-{fault}")]);
        let output = command.stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "cannot place topics and groups on node {node} ({})", output.status);
        let mut names = str::from_utf8(&output.stdout)?.lines().map(str::to_owned);
        let mut topic = || names.next().context("the placement lacks a topic");
        let traffic =
            Traffic { producers_topic: topic()?, consumers_topic: topic()?, pause: Duration::from_millis(100) };
        Ok(Placement { node, traffic, groups: names.collect(), bootstrap: bootstrap.to_owned(), fault })
    }

    /// Starts a producer and a group member of each library, and the producer that feeds the members.
    pub fn start_probes(&self, programs: &Programs) -> Result<Probes> {
        let mut probes = Probes::default();
        probes.add(programs, "franz_go", &["eager"], &self.bootstrap, &self.traffic)?;
        for (library, group) in KAFKA_LIBRARIES.iter().zip(&self.groups) {
            probes.add(programs, library, &["producer", &format!("member={group}")], &self.bootstrap, &self.traffic)?;
        }
        probes.await_success(Instant::now())?;
        Ok(probes)
    }

    /// Waits until the clients are at rest, and checks that a fault of the node would still hit them.
    pub fn settle(&self, programs: &Programs) -> Result<()> {
        sleep(METADATA_REST);
        let current = Placement::find(programs, &self.bootstrap, self.fault)?;
        ensure!(current == *self, "a leader has changed before the fault: the machine may be overloaded");
        Ok(())
    }
}

/// Adds `longest_ms`: the longest wait among the Kafka clients with default settings.
pub fn with_longest_wait(mut figures: Figures) -> Result<Figures> {
    let mut longest_ms = 0.0_f64;
    for library in KAFKA_LIBRARIES {
        for role in ["producer", "member"] {
            longest_ms = longest_ms.max(figures.require(&format!("{library}_{role}_ms"))?);
        }
    }
    figures.insert("longest_ms", longest_ms);
    Ok(figures)
}
