//! `duolog verify`: every log record and the state stores of a stopped node, or the replicas of a running cluster.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use duolog_cli::{Exit, Out, OutputArgs, ReplicaComparison, Table, or_dash};
use duolog_cluster::{StartError, lock_data_dir, stored_groups};
use duolog_commit_log::{FileReport, Finding, Hole, LogError, RealDisk, find_holes, has_segments, inspect};
use duolog_node::files;
use duolog_node::identity::NodeFile;
use duolog_state::reader;
use duolog_state_store::{RocksReader, StoreBudget};
use duolog_types::LogIndex;
use serde::Serialize;

/// A small cache, because each block is read once.
const CACHE_BYTES: usize = 8 << 20;

/// The options.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog verify --data-dir /var/lib/duolog           # every byte of a stopped node; read-only
  duolog verify                                      # the states of all replicas of a running cluster
  duolog verify -b 10.0.0.1:8090 --output json

Exit code 0: no problems. 1: corrupt or missing files, or replicas that differ; the output has the details.
A running node verifies its own log continuously: see log.scrub_interval_ms in docs/reference/config.md.")]
pub struct VerifyCommand {
    /// Verify the log records and the state in this data directory of a stopped node. Default: compare the states
    /// of all replicas of the running cluster.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    replicas: ReplicaComparison,
}

impl VerifyCommand {
    /// Problems in the data are not errors: they are printed, and the exit code is 1.
    pub fn run(self) -> anyhow::Result<Exit> {
        let Some(dir) = &self.data_dir else { return self.replicas.run(self.output) };
        let mut out = Out::default();
        let report = verify(dir)?;
        if self.output.is_json() {
            out.json(&report)?;
        } else {
            show(&mut out, &report)?;
        }
        Ok(if report.is_whole { Exit::Success } else { Exit::Degraded })
    }
}

#[derive(Debug, Serialize)]
struct DataReport {
    is_whole: bool,
    cluster: String,
    node_id: u64,
    groups: Vec<GroupReport>,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    broker_group: u32,
    files: Vec<LogFile>,
    /// Parts of the log that are absent although the state points to them, one message each.
    missing: Vec<String>,
    /// The applied log index and hash of the state, or the error from reading it.
    state: Result<State, String>,
}

#[derive(Debug, Serialize)]
struct State {
    applied_index: Option<u64>,
    hash: String,
}

#[derive(Debug, Serialize)]
struct LogFile {
    file: PathBuf,
    entries: u64,
    last_index: Option<u64>,
    bytes: u64,
    /// The corruption found in flushed bytes.
    corruption: Option<String>,
    /// Bytes that a crash left after the last complete record. The next start truncates them.
    torn_bytes: Option<u64>,
}

/// # Errors
/// The directory is not a data directory, is in use, or cannot be read.
fn verify(dir: &Path) -> anyhow::Result<DataReport> {
    ensure!(dir.is_dir(), "--data-dir {}: expected the data_dir of a node's config, found no directory", dir.display());
    NodeFile::check_level(dir)?;
    let node: Option<NodeFile> = files::read_json(&dir.join("node.json"))?;
    let node = node.with_context(|| {
        format!("--data-dir {}: expected the data_dir of a node's config, found no node.json in it", dir.display())
    })?;
    let _lock = lock_data_dir(dir).map_err(|error| match error {
        StartError::InUse(dir) => anyhow!(
            "--data-dir {}: the directory is in use by another process; stop the node, or compare running replicas \
             without --data-dir",
            dir.display()
        ),
        other => other.into(),
    })?;
    let mut groups = Vec::new();
    // Other directories are replicas that the node was creating or deleting.
    for id in stored_groups(dir)? {
        let dir = dir.join("groups").join(id.to_string());
        groups.push(verify_group(id.0, &dir).with_context(|| format!("broker group {id}"))?);
    }
    let is_intact = |group: &GroupReport| {
        group.state.is_ok() && group.missing.is_empty() && group.files.iter().all(|file| file.corruption.is_none())
    };
    Ok(DataReport {
        is_whole: groups.iter().all(is_intact),
        cluster: node.cluster_name,
        node_id: node.node_id.0,
        groups,
    })
}

fn verify_group(broker_group: u32, dir: &Path) -> Result<GroupReport, LogError> {
    let log_dir = dir.join("log");
    let files = if has_segments(&RealDisk, &log_dir)? { inspect(&RealDisk, &log_dir)? } else { Vec::new() };
    let files: Vec<LogFile> = files.into_iter().map(log_file).collect();
    let opened = state_of(&dir.join("state")).map_err(|error| format!("{error:#}"));
    let end = opened.as_ref().ok().and_then(|(state, _)| state.applied_index).map_or(0, |index| index + 1);
    // Only the state knows which entries the cleaner may have deleted. All of its rows were readable a moment ago.
    let is_needed = |hole: &Hole| {
        let live = opened.as_ref().map(|(_, tables)| reader::live_batches(tables, hole.range.clone(), None, 1));
        !matches!(live, Ok(Ok(batches)) if batches.is_empty())
    };
    let missing = match find_holes(&RealDisk, &log_dir, LogIndex(end)) {
        Ok(holes) => holes.into_iter().filter(is_needed).map(|hole| hole.to_string()).collect(),
        Err(LogError::Corrupt { .. }) if files.iter().any(|file| file.corruption.is_some()) => Vec::new(),
        // Without a finding in any file, `Corrupt` means a segment that was truncated between two records.
        Err(
            error @ (LogError::Corrupt { .. } | LogError::SegmentMissing(_) | LogError::NewestSegmentMissing { .. }),
        ) => {
            vec![error.to_string()]
        }
        Err(error) => return Err(error),
    };
    Ok(GroupReport { broker_group, files, missing, state: opened.map(|(state, _)| state) })
}

fn log_file(report: FileReport) -> LogFile {
    let (corruption, torn_bytes) = match report.finding {
        Some(Finding::Corruption(error)) => (Some(error.to_string()), None),
        Some(Finding::TornTail { bytes }) => (None, Some(bytes)),
        None => (None, None),
    };
    LogFile {
        file: report.path,
        entries: report.entries,
        last_index: report.last.map(|index| index.0),
        bytes: report.bytes,
        corruption,
        torn_bytes,
    }
}

/// Opens the directory `state` of a replica, and writes nothing.
pub(super) fn open_state(dir: &Path) -> anyhow::Result<RocksReader> {
    let current = dir.join("CURRENT");
    let name = fs::read_to_string(&current).with_context(|| current.display().to_string())?;
    Ok(RocksReader::open_read_only(&dir.join(name.trim()), &StoreBudget::new(CACHE_BYTES, CACHE_BYTES))?)
}

/// Reads every row; the blocks of the files have checksums of their own.
fn state_of(dir: &Path) -> anyhow::Result<(State, RocksReader)> {
    let tables = open_state(dir)?;
    let (applied, hash) = tables.snapshot().state_hash()?;
    Ok((State { applied_index: applied.map(|applied| applied.index.0), hash: format!("{hash:016x}") }, tables))
}

/// # Errors
/// Standard output is closed.
fn show(out: &mut Out, report: &DataReport) -> anyhow::Result<()> {
    out.line(&format!("node {} of cluster {}", report.node_id, report.cluster))?;
    let mut table = Table::new(&["GROUP", "FILES", ">ENTRIES", ">LAST", ">BYTES", ">APPLIED", "STATE HASH", "VERDICT"]);
    for group in &report.groups {
        let corrupt = group.files.iter().filter(|file| file.corruption.is_some()).count();
        let (applied, hash) = match &group.state {
            Ok(state) => (or_dash(state.applied_index), state.hash.clone()),
            Err(_) => ("-".to_owned(), "-".to_owned()),
        };
        let verdict = match (corrupt, &group.state) {
            (0, _) if !group.missing.is_empty() => "ENTRIES MISSING".to_owned(),
            (0, Ok(_)) => "intact".to_owned(),
            (0, Err(_)) => "STATE CORRUPT".to_owned(),
            (files, _) => format!("{files} FILES CORRUPT"),
        };
        table.row(vec![
            group.broker_group.to_string(),
            group.files.len().to_string(),
            group.files.iter().map(|file| file.entries).sum::<u64>().to_string(),
            or_dash(group.files.iter().filter_map(|file| file.last_index).max()),
            group.files.iter().map(|file| file.bytes).sum::<u64>().to_string(),
            applied,
            hash,
            verdict,
        ]);
    }
    out.table(&table)?;
    for group in &report.groups {
        let id = group.broker_group;
        for file in &group.files {
            if let Some(corruption) = &file.corruption {
                out.line(&format!("broker group {id}: {corruption}"))?;
            }
            if let Some(bytes) = file.torn_bytes {
                let name = file.file.display();
                out.line(&format!(
                    "broker group {id}: {name} ends with {bytes} bytes of a torn write; the next start truncates them"
                ))?;
            }
        }
        for missing in &group.missing {
            out.line(&format!("broker group {id}: {missing}"))?;
        }
        if let Err(error) = &group.state {
            out.line(&format!("broker group {id}: state: {error}"))?;
        }
    }
    if !report.is_whole {
        out.line(
            "A running node restores corrupt and missing log files from another node. If the node does not \
             start, move its data directory away: it then refills from the others. A cluster of one node \
             needs a backup: duolog backup restore",
        )?;
    }
    Ok(())
}
