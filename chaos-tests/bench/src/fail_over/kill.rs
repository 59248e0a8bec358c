//! The waits of Kafka producers after kill -9 or a transfer of their leader. The clusters run at the same time, and take turns in the faults.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use super::phases::Phases;
use super::probes::{Probes, Programs};
use super::{METADATA_REST, Run, TOPIC, await_return, create_topic, frequent_sends};
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::report::Report;
use crate::side::send_signal;

/// librdkafka looks for partitions without a leader this often.
pub const SCAN_INTERVAL: Duration = Duration::from_secs(1);

struct Subject {
    name: &'static str,
    cluster: Duolog,
    leader: u32,
    probes: Probes,
    phases: Phases,
}

pub fn measure(run: &Run, report: &mut Report) -> Result<()> {
    measure_fault(run, report, |cluster| create_topic(cluster, TOPIC), kill)
}

pub fn wide_kill(run: &Run, report: &mut Report) -> Result<()> {
    measure_fault(run, report, create_wide_topics, kill)
}

pub fn wide_transfer(run: &Run, report: &mut Report) -> Result<()> {
    measure_fault(run, report, create_wide_topics, transfer)
}

/// The producers' topic is `async/async`, and so are 10,000 empty partitions.
fn create_wide_topics(cluster: &Duolog) -> Result<u32> {
    for (name, partitions) in [(TOPIC, "1"), ("wide", "10000")] {
        cluster.topic_command(&["create", name, "--partitions", partitions, "--durability", "async/async"])?;
    }
    cluster.leader(TOPIC)
}

fn kill(subject: &mut Subject) -> Result<Figures> {
    let pid = subject.cluster.pid(subject.cluster.leader(TOPIC)?)?;
    subject.phases.await_next();
    send_signal(pid, Signal::KILL)?;
    subject.probes.measure()
}

fn transfer(subject: &mut Subject) -> Result<Figures> {
    let Subject { cluster, probes, phases, .. } = subject;
    let drain = ["cluster", "drain", "--id", &cluster.leader(TOPIC)?.to_string(), "--bootstrap", &cluster.bootstrap()];
    phases.await_next();
    let figures = probes.measure_during(|| cluster.command(&drain).map(drop))?;
    cluster.command(&[&drain[..], &["--undo"]].concat())?;
    Ok(figures)
}

/// `create_topics` returns the leader of [`TOPIC`].
fn measure_fault(
    run: &Run,
    report: &mut Report,
    create_topics: fn(&Duolog) -> Result<u32>,
    fault: fn(&mut Subject) -> Result<Figures>,
) -> Result<()> {
    let (programs, mut subjects) = (Programs::install(&run.lab.dir)?, Vec::new());
    for (name, cluster) in run.clusters(Setup::default()) {
        cluster.start()?;
        let leader = create_topics(&cluster)?;
        let probes = start_producers(&programs, &cluster)?;
        subjects.push(Subject { name, cluster, leader, probes, phases: Phases::new(SCAN_INTERVAL, run.lab.kills) });
    }
    for _ in 0..run.lab.kills {
        for subject in &mut subjects {
            await_return(&subject.cluster, subject.leader)?;
            subject.probes.await_success(Instant::now())?;
        }
        sleep(METADATA_REST);
        for subject in &mut subjects {
            report.add(run.case, subject.name, fault(subject)?)?;
        }
        subjects.iter().try_for_each(|subject| subject.cluster.restart_exited())?;
    }
    subjects.iter().try_for_each(|subject| subject.cluster.stop())
}

pub fn start_producers(programs: &Programs, cluster: &Duolog) -> Result<Probes> {
    let mut probes = Probes::default();
    let mut add = |library, roles| probes.add(programs, library, roles, &cluster.bootstrap(), &frequent_sends());
    add("java", &["producer"])?;
    add("librdkafka", &["producer"])?;
    add("franz_go", &["producer", "eager"])?;
    Ok(probes)
}
