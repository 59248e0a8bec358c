//! What the long cases measure on node 0: its files, its start, and its use of resources without clients.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;

use super::MIB;
use crate::duolog::Duolog;
use crate::figures::Figures;
use crate::measure::{Sample, cpu_s};

/// Two passes of the cleaner.
pub const IDLE_WINDOW: Duration = Duration::from_secs(30);

/// Kills and starts the node. The page cache is kept.
pub fn start_after_kill(cluster: &Duolog) -> Result<Figures> {
    let ready_s = cluster.restart_all(&[])?.as_secs_f64();
    Ok(Figures::from([("ready_after_kill_s", ready_s), ("start_cpu_s", cpu_s(cluster.pid(0)?))]))
}

/// The CPU time and the memory during `window`, and the files after it.
pub fn idle(cluster: &Duolog, window: Duration) -> Result<Figures> {
    let (brokers, packed_bytes) = (cluster.pids(), cluster.packed_bytes_per_node()?);
    let before = Sample::take(&brokers, None);
    sleep(window);
    let after = Sample::take(&brokers, None);
    let mut figures = disk_use(cluster);
    after.add_use_since(&before, &mut figures);
    figures.insert("packed_meanwhile_mib", (cluster.packed_bytes_per_node()? - packed_bytes) / MIB);
    Ok(figures)
}

/// `log_mib` includes preallocated space. `state_mib` counts only RocksDB's tables.
pub fn disk_use(cluster: &Duolog) -> Figures {
    let all = files(cluster);
    let mib = |is_counted: fn(&Path) -> bool| {
        all.iter().filter(|(path, _)| is_counted(path)).map(|(_, bytes)| bytes).sum::<u64>() as f64 / MIB
    };
    Figures::from([
        ("files", all.len() as f64),
        ("log_files", all.iter().filter(|(path, _)| is_log_file(path)).count() as f64),
        ("disk_mib", mib(|_| true)),
        ("log_mib", mib(is_log_file)),
        ("index_mib", mib(|path| has_extension(path, "index"))),
        ("state_mib", mib(|path| has_extension(path, "sst"))),
    ])
}

/// The files of all broker groups, with their allocated bytes. A file that the node deletes meanwhile may be missing.
pub fn files(cluster: &Duolog) -> Vec<(PathBuf, u64)> {
    let (mut files, mut dirs) = (Vec::new(), vec![cluster.data_dir(0).join("groups")]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => dirs.push(entry.path()),
                Ok(metadata) => files.push((entry.path(), metadata.blocks() * 512)),
                Err(_) => {}
            }
        }
    }
    files
}

pub fn is_log_file(path: &Path) -> bool {
    ["segment", "archive", "pack"].into_iter().any(|extension| has_extension(path, extension))
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}
