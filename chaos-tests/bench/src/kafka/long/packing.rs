//! The cases `long-packing` and `packing-steady`: the rate of steady single sends, before and after packing has begun.
//!
//! ```text
//!   minute   0 ── before ── 4     5: packing may begin     7 ── after ── 12
//! ```

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{MIB, create_topic};
use crate::duolog::Setup;
use crate::figures::Figures;
use crate::kafka::hot_path::HotPath;
use crate::report::Report;
use crate::round::{self, Against};
use crate::script::Script;
use crate::table::{CPU, RATE};
use crate::{Lab, disk};

pub const NAME: &str = "long-packing";
/// The same case, with the times and the segments divided by [`SHORT_SHRINK`].
pub const SHORT_NAME: &str = "packing-steady";
const SHORT_SHRINK: u32 = 20;

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    let cases = [(SHORT_NAME, SHORT_SHRINK, lab.rounds), (NAME, lab.shrink, 1)];
    for (case, shrink, rounds) in cases.into_iter().filter(|(case, ..)| lab.has_case(case)) {
        let sides = round::sides(lab, Against::Baseline, script, 3, setup(shrink));
        for (name, side) in (0..rounds).flat_map(|round| round::in_order(&sides, round)) {
            let figures = round::while_running(side, || measure(&HotPath { side, lab, program }, shrink));
            report.add(case, name, figures.with_context(|| format!("case {case}, {name}"))?)?;
        }
    }
    Ok(())
}

/// Under load, early packing begins after five minutes. No key shortens them, so a shorter run lowers `pack_after_ms`.
fn setup(shrink: u32) -> Setup {
    let config = serde_json::json!({
        "log": {
            "pack_after_ms": 300_000 / shrink,
            "cleaner_interval_ms": 15_000 / shrink,
            "segment_size_bytes": (256 / shrink) << 20,
        },
    });
    Setup { config: (shrink > 1).then_some(config), ..Setup::default() }
}

fn measure(bench: &HotPath, shrink: u32) -> Result<Figures> {
    disk::wait_until_steady(&bench.lab.dir)?;
    let cluster = bench.duolog()?;
    let brokers = cluster.pids();
    let mut topic = create_topic(bench, "-partitions 64 -producers 64")?;
    topic.request("start", &[])?;
    let mut lap = |minutes: u32| -> Result<Figures> {
        let packed_bytes = cluster.packed_bytes_per_node()?;
        let sample = topic.sample(&brokers);
        sleep(Duration::from_secs(60) * minutes / shrink);
        topic.write_line("lap")?;
        let mut figures = topic.result_since(&sample, &brokers)?;
        figures.insert("packed_mib", (cluster.packed_bytes_per_node()? - packed_bytes) / MIB);
        Ok(figures)
    };
    let before = lap(4)?;
    lap(3)?;
    let mut after = lap(5)?;
    let packed_mib = after.require("packed_mib")?;
    ensure!(packed_mib > 0.0, "nothing was packed during the measurement");
    after.insert("packed_bytes_per_byte", packed_mib * 1024.0 / after.require("records")?);
    after.relative_to(&before, "before", &[RATE, CPU, "p99_ms", "packed_mib"])
}
