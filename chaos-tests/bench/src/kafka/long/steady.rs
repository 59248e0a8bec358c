//! The case `long-steady`: half an hour of single records beside packing and retention, and then a cold catch-up.
//!
//! Kafka does no work on its old records, so they age while it is suspended.
//!
//! ```text
//!   Kafka    writes, warm-up   paused                                  writes and reads
//!   Duolog                     30 minutes of writes, writes and reads
//! ```

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::{FILE_BYTES, FREED_BYTES, MIB, create_topic};
use crate::duolog::Setup;
use crate::figures::Figures;
use crate::kafka::PAUSABLE;
use crate::kafka::hot_path::HotPath;
use crate::load::LoadProcess;
use crate::report::{DUOLOG, PEER, Report};
use crate::round::{self, Against};
use crate::script::Script;
use crate::table::RATE;
use crate::{Lab, page_cache};

pub const NAME: &str = "long-steady";
const CATCH_UP: &str = "long-steady-catch-up";

const LOAD: &str = "-partitions 64 -producers 64";
const MINUTES: u32 = 30;
const RETENTION_MINUTES: u32 = 15;
const AGE_MINUTES: u32 = 10;
/// What a catch-up reads from each of its partitions.
const READ_RECORDS: u32 = 6_000;
const WARM_UP_LIMIT: Duration = Duration::from_secs(70);
/// Kafka writes for this long between its pause and its reads.
const AFTER_PAUSE: Duration = Duration::from_secs(15);

/// The figures of the backlogs, per node, and their metrics.
const BACKLOGS: [(&str, &str); 4] = [
    ("file_mib", FILE_BYTES),
    ("live_mib", "duolog_broker_group_log_live_bytes"),
    ("reclaimable_mib", "duolog_broker_group_log_reclaimable_bytes"),
    ("unpacked_mib", "duolog_broker_group_log_unpacked_bytes"),
];

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    let sides = round::sides(lab, Against::WarmPeer, &script.clone().with("KAFKA_EXTRA", PAUSABLE), 3, setup(lab));
    let bench = |name: &str| sides.iter().find(|side| side.0 == name).map(|(_, side)| HotPath { side, lab, program });
    let duolog = bench(DUOLOG).context("Duolog is always a side")?;
    let on_duolog = |report: &mut Report| round::while_running(duolog.side, || measure(&duolog, report));
    let Some(peer) = bench(PEER) else { return on_duolog(report) };
    round::while_running(peer.side, || {
        let mut topic = prepare_peer(&peer)?;
        peer.side.pause()?;
        rustix::fs::sync();
        on_duolog(report)?;
        peer.side.resume()?;
        topic.request("start", &[])?;
        sleep(AFTER_PAUSE / lab.shrink);
        (0..lab.rounds).try_for_each(|_| report.add(CATCH_UP, PEER, catch_up(&peer, &mut topic, AGE_MINUTES)?))
    })
}

fn minute_ms(lab: &Lab) -> u32 {
    60_000 / lab.shrink
}

/// Only `pack_after_ms` differs from the defaults. With a value above the retention, nothing would be packed.
fn setup(lab: &Lab) -> Setup {
    let config = serde_json::json!({
        "broker": { "retention_check_interval_ms": 5 * minute_ms(lab) },
        "log": {
            "pack_after_ms": 5 * minute_ms(lab),
            "cleaner_interval_ms": minute_ms(lab) / 4,
            "segment_size_bytes": (256 / lab.shrink) << 20,
        },
    });
    Setup { config: Some(config), ..Setup::default() }
}

fn prepare_peer(peer: &HotPath) -> Result<LoadProcess> {
    let mut topic = create_topic(peer, LOAD)?;
    topic.request("start", &[])?;
    topic.request(&format!("await {}", READ_RECORDS / peer.lab.shrink), &[])?;
    round::warm_up(WARM_UP_LIMIT / peer.lab.shrink, &peer.side.pids()?, || Ok(vec![catch_up(peer, &mut topic, 0)?]))?;
    topic.request("stop", &[])?;
    Ok(topic)
}

fn measure(bench: &HotPath, report: &mut Report) -> Result<()> {
    let (cluster, lab, brokers) = (bench.duolog()?, bench.lab, bench.side.pids()?);
    let retention_ms = RETENTION_MINUTES * minute_ms(lab);
    let mut topic = create_topic(bench, &format!("{LOAD} -configs retention.ms={retention_ms}"))?;
    topic.request("start", &[])?;
    let (begin, mut minutes) = (Instant::now(), Vec::new());
    for minute in 1..=MINUTES {
        let before = topic.sample(&brokers);
        sleep(Duration::from_millis(u64::from(minute * minute_ms(lab))).saturating_sub(begin.elapsed()));
        topic.write_line("lap")?;
        let (mut figures, metrics) = (topic.result_since(&before, &brokers)?, cluster.metrics()?);
        figures.insert("minute", f64::from(minute));
        figures.insert("packed_mib", cluster.packed_bytes_per_node()? / MIB);
        for (name, metric) in BACKLOGS.into_iter().chain([("freed_mib", FREED_BYTES)]) {
            let bytes = metrics.mean_of_nodes(metric).with_context(|| format!("there is no metric {metric}"))?;
            figures.insert(name, bytes / MIB);
        }
        report.add("long-steady-minute", DUOLOG, figures.clone())?;
        minutes.push(figures);
    }
    report.add(NAME, DUOLOG, summary(&mut topic, &minutes)?)?;
    (0..lab.rounds).try_for_each(|_| report.add(CATCH_UP, DUOLOG, catch_up(bench, &mut topic, AGE_MINUTES)?))
}

/// The last ten minutes relative to the first five, and the peak backlogs in the last two periods of the retention check.
fn summary(topic: &mut LoadProcess, minutes: &[Figures]) -> Result<Figures> {
    let mut laps = |command: &str| topic.write_line(command).and_then(|()| topic.await_result());
    let (first, last) = (laps("laps 0 5")?, laps("laps 20 30")?);
    let mut figures = last.relative_to(&first, "first", &[RATE, "p99_ms"])?;
    for (name, _) in BACKLOGS {
        for (label, period) in [("21_to_25", &minutes[20..25]), ("26_to_30", &minutes[25..30])] {
            let peak = period.iter().filter_map(|minute| minute.get(name)).fold(0.0, f64::max);
            figures.insert(&format!("{name}_in_{label}"), peak);
        }
    }
    Ok(figures)
}

/// Reads every eighth partition from a cold disk. The CPU time includes that of the writes.
fn catch_up(bench: &HotPath, topic: &mut LoadProcess, age_minutes: u32) -> Result<Figures> {
    let (dir, brokers) = (bench.side.data_dir()?, bench.side.pids()?);
    let command = format!("read 8 {} {}", READ_RECORDS / bench.lab.shrink, age_minutes * minute_ms(bench.lab));
    round::repeat_read(|| page_cache::evict(&dir).and_then(|()| topic.request(&command, &brokers)))
}
