//! Startup check that the number of broker groups has not been lowered.

use std::io;

use duolog_commit_log::CommitLog;

use crate::cluster::{ClusterOptions, StartError, context};
use crate::storage::log_store::ProgressObserver;

/// Rejects a config that omits initialized broker groups, which would silently remove their replicas from the cluster.
pub(crate) fn check(options: &ClusterOptions) -> Result<(), StartError> {
    let entries = match std::fs::read_dir(options.data_dir.join("groups")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(context("failed to list the broker groups"))?,
    };
    let ids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
    let mut surplus: Vec<u32> = ids.filter(|id| *id >= options.broker_groups).collect();
    surplus.sort_unstable();
    while let Some(id) = surplus.pop() {
        let dir = options.data_dir.join("groups").join(id.to_string()).join("log");
        let (observer, _) = ProgressObserver::new();
        let opened = CommitLog::open(options.disk.clone(), &dir, options.log.clone(), observer);
        let (log, _) = opened.map_err(io::Error::other).map_err(context(format!("broker group {id}")))?;
        let is_initialized = log.vote().is_some() || log.last().is_some();
        log.close().map_err(io::Error::other).map_err(context(format!("broker group {id}")))?;
        if is_initialized {
            return Err(StartError::GroupCount { found: id + 1, configured: options.broker_groups });
        }
    }
    Ok(())
}
