//! Recovery from missing log files: the live batches are copied from another replica.
//!
//! A chain gap is handled before Raft starts. Another replica confirms a committed log id past the gap, and that id becomes the purge mark.
//! Raft then needs nothing before it; a state that is behind it is copied (`raft/state_recovery.rs`). What remains is a hole below the purge mark.
//! Holes are filled in the background (`maintenance/holes.rs`), because only consumers and snapshots read there.
//!
//! The vote always survives, and so does every acknowledged entry that may be committed above the new purge mark.

use std::io;
use std::path::Path;
use std::sync::Arc;

use duolog_commit_log::{ChainGap, CommitLog, LogError, LogObserver, Recovered, Resume, has_segments};
use duolog_node::blocking;
use duolog_types::{LogIndex, NodeId, Term};

use crate::group::open::GroupOptions;
use crate::group::repair_source::{Peer, Sources};
use crate::storage::log_store::decode_vote;
use crate::types::type_config::Member;

/// Opens the log of the replica in `dir`. With a chain gap it waits until another replica confirms where the log can resume.
///
/// # Errors
/// Those of [`CommitLog::open`]. A chain gap is an error only if there is no other node, or this node was removed from the cluster.
pub(crate) async fn open_log(
    dir: &Path,
    options: &GroupOptions,
    observer: Arc<dyn LogObserver>,
) -> io::Result<(CommitLog, Recovered)> {
    let disk = &options.disk;
    let log_dir = dir.join("log");
    // Except in a fork, the state is created after the log. A new, empty log would let this replica vote twice in a term.
    if options.fork.is_none()
        && dir.join("state").exists()
        && !has_segments(&**disk, &log_dir).map_err(io::Error::other)?
    {
        return Err(io::Error::other(LogError::NewestSegmentMissing { dir: log_dir }));
    }
    let open = {
        let disk = disk.clone();
        let log_dir = log_dir.clone();
        let options = options.log.clone();
        let observer = observer.clone();
        move || Ok(CommitLog::open(disk, &log_dir, options, observer))
    };
    let opened = match blocking(open).await? {
        Err(LogError::SegmentMissing(gap)) => {
            let term = vote_term(gap.vote.as_deref())?;
            let resume = wait_for_resume(gap, options).await?;
            options.tail_saver().note_missing_files(term.unwrap_or(0)).await?;
            CommitLog::resume(disk.clone(), &log_dir, options.log.clone(), observer, resume)
        }
        opened => opened,
    };
    let (log, recovered) = opened.map_err(io::Error::other)?;
    let term = vote_term(log.vote().as_deref())?;
    options.tail_saver().register(term, options.guard.power_losses(), &recovered).await?;
    Ok((log, recovered))
}

fn vote_term(vote: Option<&[u8]>) -> io::Result<Option<u64>> {
    Ok(vote.map(decode_vote).transpose()?.map(|vote| vote.leader_id.term))
}

async fn wait_for_resume(gap: Arc<ChainGap>, options: &GroupOptions) -> io::Result<Resume> {
    let error = LogError::SegmentMissing(gap.clone());
    let mut sources = Sources::new(options);
    if sources.is_empty() {
        return Err(io::Error::other(format!(
            "{error}. There is no other node to copy it from: restore the file, or restore a backup (duolog backup restore)"
        )));
    }
    tracing::warn!(broker_group = %options.id, %error, "a log segment is missing; copying its entries from another node");
    loop {
        let mut last_failure = String::new();
        for (node, member) in sources.iter() {
            match query_resume(&gap, options, node, member).await {
                Ok(resume) => return Ok(resume),
                Err(reason) => last_failure = format!("node {node}: {reason}"),
            }
        }
        sources.next_round("the missing log entries", &last_failure).await?;
    }
}

async fn query_resume(gap: &ChainGap, options: &GroupOptions, node: NodeId, member: &Member) -> Result<Resume, String> {
    let message = |status: tonic::Status| status.message().to_owned();
    let mut peer = Peer::new(&options.dialer, &options.identity, options.id, node, member);
    let applied = peer.applied().await.map_err(message)?.ok_or("it has applied nothing yet")?;
    if let Some(purged) = gap.purged.filter(|(_, purged)| purged.0 + 1 >= gap.first_index.0) {
        return Ok(Resume::Keep(purged));
    }
    // An entry with the same index and term is the same entry (Raft §5.3). The peer may have deleted the first one already.
    for (term, index) in gap.entries.into_iter().flat_map(|(first, last)| [first, last]) {
        if peer.entry(index.0).await.map_err(message)?.entry.is_some_and(|entry| entry.term == term.0) {
            return Ok(Resume::Keep((term, index)));
        }
    }
    // The remaining entries may be discarded once the peer has applied every committed one among them: it is past their end, or it
    // has applied an entry of a term that this replica has never seen.
    let end = gap.entries.map_or(gap.first_index.0, |(_, (_, last))| last.0 + 1);
    let own_term = vote_term(gap.vote.as_deref()).map_err(|error| error.to_string())?;
    if applied.index + 1 >= end || own_term.is_some_and(|term| applied.term > term) {
        return Ok(Resume::Discard((Term(applied.term), LogIndex(applied.index))));
    }
    Err(format!("it has applied only up to log index {}", applied.index))
}
