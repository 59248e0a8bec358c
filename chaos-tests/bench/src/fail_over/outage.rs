//! The waits of Kafka clients while the leader's disk hangs, and after a kill while DNS fails.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use super::kill::{SCAN_INTERVAL, start_producers};
use super::phases::Phases;
use super::placement::{Placement, with_longest_wait};
use super::probes::{Programs, REPORT_DELAY_MAX};
use super::{Run, TOPIC, await_return, create_topic};
use crate::duolog::Setup;
use crate::figures::Figures;
use crate::preload;
use crate::report::Report;
use crate::side::send_signal;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// A leader may acknowledge light traffic for several seconds after its disk has stopped.
const HANG_MIN: Duration = Duration::from_secs(15);
/// DNS fails this long before the kill, so that the nodes' periodic lookups meet the outage.
const DNS_LEAD_IN: Duration = Duration::from_secs(12);
const PRODUCER_WAITS: [&str; 4] =
    ["java_producer_ms", "librdkafka_producer_ms", "franz_go_producer_ms", "franz_go_eager_ms"];

pub fn hung_disk(run: &Run, report: &mut Report) -> Result<()> {
    let programs = Programs::install(&run.lab.dir)?;
    let library = preload::build("outage", &run.lab.dir)?;
    let clusters = run.clusters(Setup { preload: Some(library.clone()), ..Setup::default() });
    for fault in 0..run.lab.outages {
        for (name, cluster) in &clusters {
            cluster.start()?;
            let placement = Placement::find(&programs, &cluster.bootstrap(), fault)?;
            let mut probes = placement.start_probes(&programs)?;
            placement.settle(&programs)?;
            let leader = cluster.pid(placement.node)?;
            let figures =
                during_outage(&library, "disk", &[leader], move || probes.measure_within(HANG_MIN..WAIT_LIMIT))?;
            report.add(run.case, name, with_longest_wait(figures)?)?;
            cluster.stop()?;
        }
    }
    Ok(())
}

/// Kills with and without DNS take turns on one cluster.
pub fn kill_without_dns(run: &Run, report: &mut Report) -> Result<()> {
    let programs = Programs::install(&run.lab.dir)?;
    let library = preload::build("outage", &run.lab.dir)?;
    let setup = Setup { preload: Some(library.clone()), host: Some("localhost"), ..Setup::default() };
    for (name, cluster) in run.clusters(setup) {
        cluster.start()?;
        let leader = create_topic(&cluster, TOPIC)?;
        let mut probes = start_producers(&programs, &cluster)?;
        let mut kill = |pids_without_dns: &[u32], phases: &mut Phases| -> Result<Figures> {
            await_return(&cluster, leader)?;
            probes.await_success(Instant::now())?;
            let figures = during_outage(&library, "dns", pids_without_dns, || {
                sleep(DNS_LEAD_IN);
                phases.await_next();
                send_signal(cluster.pid(leader)?, Signal::KILL)?;
                probes.measure_within(REPORT_DELAY_MAX..WAIT_LIMIT)
            })?;
            cluster.restart_exited()?;
            Ok(figures)
        };
        let mut working_phases = Phases::new(SCAN_INTERVAL, run.lab.outages);
        let mut outage_phases = Phases::new(SCAN_INTERVAL, run.lab.outages);
        for _ in 0..run.lab.outages {
            let working = kill(&[], &mut working_phases)?;
            let outage = kill(&cluster.pids(), &mut outage_phases)?;
            report.add(run.case, name, outage.relative_to(&working, "with_dns", &PRODUCER_WAITS)?)?;
        }
        cluster.stop()?;
    }
    Ok(())
}

/// Runs `work` while `service` is down for these processes. `chaos-tests/bench/load/outage.c` names the services.
fn during_outage(
    library: &Path,
    service: &str,
    pids: &[u32],
    work: impl FnOnce() -> Result<Figures>,
) -> Result<Figures> {
    let files: Vec<_> = pids.iter().map(|pid| format!("{}.{service}-{pid}", library.display())).collect();
    files.iter().try_for_each(|file| fs::write(file, ""))?;
    let result = work();
    files.iter().try_for_each(fs::remove_file)?;
    result
}
