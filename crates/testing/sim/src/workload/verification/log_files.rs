//! Checks the log files of every replica after the faults. It reads them directly and reports nothing to the scrubber, so each
//! node must find and repair its corruption by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use duolog_commit_log::{CommitLog, PackSize, SegmentInfo, SegmentRole};
use duolog_state::reader::{self, StoredBatch};
use duolog_types::{BatchLocation, BrokerGroupId, LogIndex};
use tokio::time::{Instant, sleep};

use crate::cold_files::is_cold;
use crate::node::SimNode;
use crate::workload::{Clients, RECOVERY};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Batches = Vec<(BatchLocation, Bytes)>;

/// Waits until each replica has all its live batches in files that are clean, and compares the batches. All writers must have stopped.
pub async fn check(clients: &Clients) {
    let end = Instant::now() + RECOVERY;
    for group in clients.cluster.topology().groups.keys().copied() {
        let mut known = BTreeMap::new();
        for node in clients.cluster.holders(group) {
            let checked = loop {
                match check_replica(node, group) {
                    Err(_) if !clients.cluster.holds(node, group) => break Ok(Vec::new()),
                    Err(_) if Instant::now() < end => sleep(POLL_INTERVAL).await,
                    checked => break checked,
                }
            };
            if let Err(problem) = checked.and_then(|batches| compare(&mut known, node.id, batches)) {
                clients.report(format!("the log of broker group {group} on node {}: {problem}", node.id));
            }
        }
    }
}

/// Compares batches with those of the first node that had them.
fn compare(known: &mut BTreeMap<BatchLocation, (u32, Bytes)>, node: u32, batches: Batches) -> Result<(), String> {
    for (location, bytes) in batches {
        let (first, expected) = known.entry(location).or_insert_with(|| (node, bytes.clone()));
        if *expected != bytes {
            return Err(format!("{} differs on node {first}", describe(&location)));
        }
    }
    Ok(())
}

/// Returns the live batches.
fn check_replica(node: &SimNode, group: BrokerGroupId) -> Result<Batches, String> {
    let (replica, tables) = node.replica(group).zip(node.tables(group)).ok_or("the replica is not running")?;
    let live = reader::live_batches(&tables, LogIndex(0)..LogIndex(u64::MAX), None, usize::MAX);
    let (log, live) = (replica.log(), live.map_err(|error| error.to_string())?);
    let files = log.segments();
    let batches = read(log, &live)?;
    check_cold_files(node, log, &files)?;
    check_sizes(files, &live)?;
    Ok(batches)
}

/// Reads the batches, and verifies the CRC, base offset and leader epoch of each against its row.
fn read(log: &CommitLog, live: &[StoredBatch]) -> Result<Batches, String> {
    let locations: Vec<_> = live.iter().map(|batch| batch.location).collect();
    let mut batches = Vec::new();
    for (batch, read) in live.iter().zip(log.read_batches(&locations)) {
        let unreadable = |cause: String| format!("{} is unreadable: {cause}", describe(&batch.location));
        let bytes = read.map_err(|error| unreadable(error.to_string()))?;
        let bytes = bytes.ok_or_else(|| unreadable("no file holds it".to_owned()))?;
        batches
            .push((batch.location, batch.verify(bytes).map_err(|error| unreadable(error.to_string()))?.into_bytes()));
    }
    Ok(batches)
}

/// The log must list exactly the cold files on the disk, and its packs must be intact.
fn check_cold_files(node: &SimNode, log: &CommitLog, files: &[SegmentInfo]) -> Result<(), String> {
    let dir = files.first().and_then(|file| file.path.parent());
    let listed: BTreeSet<PathBuf> = files.iter().filter(|file| file.is_cold()).map(|file| file.path.clone()).collect();
    let stored = node.own_disk().paths().into_iter().filter(|path| path.parent() == dir && is_cold(path)).collect();
    if let Some(path) = listed.symmetric_difference(&stored).next() {
        let problem = if listed.contains(path) { "is missing" } else { "is unknown to the log" };
        return Err(format!("{} {problem}", path.display()));
    }
    for pack in files.iter().filter(|file| file.role == SegmentRole::Pack) {
        let scanned = log.scan_pack(&pack.path).and_then(|mut scan| scan.try_for_each(|chunk| chunk.map(drop)));
        scanned.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// A sealed or cold file may be at most twice as large as a pack of its live batches. Each batch counts for one file only.
fn check_sizes(mut files: Vec<SegmentInfo>, live: &[StoredBatch]) -> Result<(), String> {
    // A segment without entries leaves the chain together with the next one.
    files.retain(|file| file.role != SegmentRole::Active && !file.range.is_empty());
    files.sort_by_key(|file| file.range.start);
    let mut counted_end = LogIndex(0);
    for SegmentInfo { path, range, size_bytes, .. } in files {
        let pack_bytes = pack_bytes(live, &(range.start.max(counted_end)..range.end));
        counted_end = counted_end.max(range.end);
        if size_bytes > 2 * pack_bytes {
            return Err(format!("{} has {size_bytes} bytes, but its live batches need {pack_bytes}", path.display()));
        }
    }
    Ok(())
}

fn pack_bytes(live: &[StoredBatch], range: &Range<LogIndex>) -> u64 {
    let mut size = PackSize::default();
    for batch in live.iter().filter(|batch| range.contains(&batch.location.index)) {
        size.add(&batch.location);
    }
    size.file_bytes()
}

fn describe(location: &BatchLocation) -> String {
    format!("the live batch of {} at byte {} of log entry {}", location.partition, location.start, location.index)
}
