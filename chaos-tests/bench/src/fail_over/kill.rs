//! The waits of Kafka producers after kill -9 of their leader. The clusters run at the same time, and take turns in the kills.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use super::phases::Phases;
use super::probes::{Probes, Programs};
use super::{METADATA_REST, Run, TOPIC, await_return, create_topic, frequent_sends};
use crate::duolog::{Duolog, Setup};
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
    let (programs, mut subjects) = (Programs::install(&run.lab.dir)?, Vec::new());
    for (name, cluster) in run.clusters(Setup::default()) {
        cluster.start()?;
        let leader = create_topic(&cluster, TOPIC)?;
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
            let pid = subject.cluster.pid(subject.cluster.leader(TOPIC)?)?;
            subject.phases.await_next();
            send_signal(pid, Signal::KILL)?;
            report.add(run.case, subject.name, subject.probes.measure()?)?;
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
