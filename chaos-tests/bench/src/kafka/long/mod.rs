//! The long cases: an old node, a large node, and steady writes beside packing.
//! Their load is `chaos-tests/bench/load/kafka/load_driven.go`. Each step is reported as soon as it ends.

mod large;
mod node;
mod old;
pub mod packing;
mod steady;

use std::path::Path;

use anyhow::{Context, Result};

use super::hot_path::HotPath;
use crate::Lab;
use crate::load::LoadProcess;
use crate::report::Report;
use crate::script::Script;

/// All names begin with this text, and so must a value of `--case` that selects one.
pub const PREFIX: &str = "long";
pub const NAMES: [&str; 6] = [old::START, old::CALLS, old::GROWTH, steady::NAME, large::NAME, packing::NAME];

const MIB: f64 = 1_048_576.0;
const FILE_BYTES: &str = "duolog_broker_group_log_file_bytes";
const FREED_BYTES: &str = "duolog_broker_group_cleaner_freed_bytes_total";

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    if [old::START, old::CALLS, old::GROWTH].into_iter().any(|case| lab.has_case(case)) {
        old::run(script, lab, program, report).context("the cases long-old")?;
    }
    if lab.has_case(steady::NAME) {
        steady::run(script, lab, program, report).context("case long-steady")?;
    }
    if lab.has_case(large::NAME) {
        large::run(script, lab, program, report).context("case long-large")?;
    }
    packing::run(script, lab, program, report)
}

/// Creates a topic, and returns the program that takes the commands for it.
fn create_topic(bench: &HotPath, flags: &str) -> Result<LoadProcess> {
    let mut process = bench.spawn(&format!("{flags} driven"), 0)?;
    process.await_result()?;
    Ok(process)
}
