//! Backup and restore. One node writes the backup, and a restore creates a new cluster from it.
//!
//! ```text
//! backup.json              the manifest; written last, so it marks the backup as complete
//! groups/<id>/state/       a checkpoint of the state
//! groups/<id>/packs/       the batches that the checkpoint points to, as packs of the commit log
//! ```
//!
//! A group's state and batches end at the same log index. The catalog is copied after the data groups, so that it
//! contains every topic that they hold. Kafka transactions are paused while the data groups are checkpointed.
//!
//! A restored node looks as if it had just installed a snapshot. The batches are in packs, and the Raft log starts
//! above them with a membership entry. In the system group, an entry that skips producer ids follows, and in a
//! data group, one that aborts ongoing Kafka transactions and fences their producers. All data
//! directories are created together, with a new cluster id and new incarnations, so nodes of the old cluster or of
//! another restore are never accepted as members.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use duolog_commit_log::{CommitLog, Disk, LogEntry, LogOptions, PackScan, PackWriter, RealDisk};
use duolog_state::command::{CatalogCommand, Command, TransactionCommand};
use duolog_state::{EntryKind, Response};
use duolog_types::{BrokerGroupId, FlushPolicy, Incarnation, LogIndex, NodeId, ProducerId, Term, TimestampMs};
use futures_util::future::join_all;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::MutexGuard;

use crate::cluster::{NodeAddress, Shared};
use crate::model::identity::{FORMAT_VERSION, NodeFile};
use crate::model::type_config::{Member, RaftEntry, RaftVote, raft_log_id};
use crate::model::watermarks::Mark;
use crate::raft::group::RaftGroup;
use crate::storage::copy::{LiveBatches, finish_pack, page_bytes, write_page};
use crate::storage::log_store::{ProgressObserver, encode_vote};
use crate::storage::snapshot::{Scratch, SnapshotSource};
use crate::storage::state_dir::{ReplicatedState, write_current};
use crate::transport::codec::to_log_entry;
use crate::util::blocking::blocking;
use crate::util::files;

const MANIFEST: &str = "backup.json";
const PACKS: &str = "packs";
/// Timeout for a lagging replica to catch up.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);
/// How long Kafka transactions stay paused if the node fails during its checkpoints.
const PAUSE_LIMIT: Duration = Duration::from_secs(30);
/// Timeout for a command of the pause. It spans a leader election.
const PROPOSE_LIMIT: Duration = Duration::from_secs(10);

/// Contents of `backup.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    /// The [`FORMAT_VERSION`] of the node that wrote the backup.
    format_version: u32,
    cluster_name: String,
    cluster_id: Option<String>,
    /// The node that wrote the backup.
    node_id: u64,
    groups: Vec<GroupManifest>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupManifest {
    broker_group: u32,
    /// Last log id in the backup.
    term: u64,
    index: u64,
    /// The number of packs.
    packs: u64,
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Creates the directory, or checks that it is empty.
fn begin(dir: &Path) -> io::Result<()> {
    files::create_dir_all(dir).map_err(named(dir))?;
    match fs::read_dir(dir).map_err(named(dir))?.next() {
        None => Ok(()),
        Some(_) => {
            let reason = format!("{} is not empty: expected a directory that is new or empty", dir.display());
            Err(io::Error::new(io::ErrorKind::AlreadyExists, reason))
        }
    }
}

/// The directories that a backup or a restore has created. They are deleted on drop, unless the work has finished.
#[derive(Default)]
struct Unfinished(Vec<Scratch>);

impl Unfinished {
    /// Fails if the directory exists, so that concurrent work never deletes the files of another.
    fn create_dir(&mut self, dir: PathBuf) -> io::Result<()> {
        fs::create_dir(&dir).map_err(named(&dir))?;
        self.0.push(Scratch(dir));
        Ok(())
    }

    fn finish(self) {
        self.0.into_iter().for_each(std::mem::forget);
    }
}

/// The bytes that a backup may still write to `dir`. On the data directory's disk, it must not make the node read-only.
fn room_bytes(shared: &Shared, dir: &Path) -> io::Result<u64> {
    if fs::metadata(dir)?.dev() == fs::metadata(&shared.options.data_dir)?.dev() {
        return Ok(shared.disk_monitor.free_bytes_now()?.saturating_sub(shared.options.disk_free_bytes_min));
    }
    Ok(RealDisk.usage(dir)?.free_bytes)
}

fn check_room(dir: &Path, needed_bytes: u64, room_bytes: u64) -> io::Result<()> {
    if needed_bytes <= room_bytes {
        return Ok(());
    }
    let reason = format!(
        "{} has too little free space: {needed_bytes} bytes are needed, and {room_bytes} may be used; free space or choose another disk",
        dir.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, reason))
}

/// The size of the states and the live batches.
async fn backup_bytes(shared: &Shared) -> io::Result<u64> {
    let mut bytes = 0;
    for group in shared.groups() {
        bytes += files::dir_bytes(&shared.group_dir(group.id()).join("state"))?;
        bytes += group.live_batches().measure(LogIndex(0)..group.applied_next(), u64::MAX).await?.file_bytes();
    }
    Ok(bytes)
}

/// Resolves a requested directory below `backup_dir`, which is created if it is missing.
fn confine(backup_dir: Option<&Path>, requested: &Path) -> io::Result<PathBuf> {
    let denied = |reason: String| Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    let Some(configured) = backup_dir else {
        return denied("this node has no backup_dir: set it in node.toml and restart the node".to_owned());
    };
    files::create_dir_all(configured).map_err(named(configured))?;
    let mut dir = configured.canonicalize().map_err(named(configured))?;
    let rest = requested.strip_prefix(configured).or_else(|_| requested.strip_prefix(&dir)).unwrap_or(requested);
    let parts: Vec<_> = rest.components().filter(|part| *part != Component::CurDir).collect();
    if parts.is_empty() || !parts.iter().all(|part| matches!(part, Component::Normal(_))) {
        let (requested, dir) = (requested.display(), dir.display());
        return denied(format!("{requested}: expected a directory below {dir} (backup_dir), without `..`"));
    }
    for part in parts {
        dir.push(part);
        if dir.is_symlink() {
            return denied(format!("{} is a symbolic link: expected a directory below backup_dir", dir.display()));
        }
    }
    Ok(dir)
}

/// Writes a backup of all applied entries, plus the unapplied ones if `with_uncommitted` is set. Returns one report
/// line per broker group, and one with the directory.
///
/// # Errors
/// The directory is not empty, is not below `backup_dir` or lacks space, I/O failed, transactions could not be paused, or
/// uncommitted entries changed during the backup. A failed backup deletes its files.
pub(crate) async fn write(shared: &Arc<Shared>, dir: &Path, with_uncommitted: bool) -> io::Result<Vec<String>> {
    let mut groups: Vec<Arc<RaftGroup>> = shared.groups().cloned().collect();
    groups.sort_unstable_by_key(|group| (group.id() == BrokerGroupId::SYSTEM, group.id()));
    let file = shared.identity.get();
    let (shared, dir, runtime) = (shared.clone(), dir.to_owned(), Handle::current());
    let write = move || {
        let dir = confine(shared.options.backup_dir.as_deref(), &dir)?;
        begin(&dir)?;
        check_room(&dir, runtime.block_on(backup_bytes(&shared))?, room_bytes(&shared, &dir)?)?;
        let mut unfinished = Unfinished::default();
        unfinished.create_dir(dir.join("groups"))?;
        files::sync_dir(&dir)?;
        let mut manifest = Manifest {
            format_version: FORMAT_VERSION,
            cluster_name: file.cluster_name,
            cluster_id: file.cluster_id,
            node_id: file.node_id.0,
            groups: Vec::new(),
        };
        // Checkpoint all states before the slow copies. References between broker groups, such as committed offsets,
        // are then from the same time. A wait for a lock must not prolong the pause.
        let mut locked: Vec<_> = groups.iter().map(|group| (&**group, group.cleaner.files.blocking_lock())).collect();
        let system = locked.pop().expect("every node has the system group");
        let data: Vec<&RaftGroup> = locked.iter().map(|(group, _)| *group).collect();
        let pause = (!with_uncommitted).then(|| runtime.block_on(Pause::prepare(&shared, data)));
        let paused = pause.as_ref().map_or(Ok(()), |pause| runtime.block_on(pause.begin()));
        let checkpoints = paused.and_then(|()| locked.into_iter().map(checkpoint).collect::<io::Result<Vec<_>>>());
        let resumed = pause.map_or(Ok(()), |pause| runtime.block_on(pause.end()));
        let mut checkpoints = checkpoints?;
        resumed?;
        // The catalog must contain every topic of the data groups.
        if !with_uncommitted {
            runtime.block_on(catch_up(&shared, system.0));
        }
        checkpoints.push(checkpoint(system)?);
        let copy = |checkpoint| copy_state(checkpoint, &dir.join("groups"), with_uncommitted);
        let copies = checkpoints.into_iter().map(copy).collect::<io::Result<Vec<_>>>()?;
        let mut lines = Vec::new();
        for copy in copies {
            let (written, line) = runtime.block_on(write_packs(&shared, copy, with_uncommitted))?;
            lines.push(line);
            manifest.groups.push(written);
        }
        files::write_json(&dir.join(MANIFEST), &manifest)?;
        unfinished.finish();
        lines.push(format!("directory: {}", dir.display()));
        Ok(lines)
    };
    blocking(write).await
}

/// Waits, with a timeout, until this replica has caught up with its leader, if there is one.
async fn catch_up(shared: &Shared, group: &RaftGroup) {
    let caught_up = async {
        let Some((_, last)) = shared.leader_last(group).await else { return };
        // The watch closes on shutdown.
        let _ = group.applied().wait_for(|mark| mark.is_some_and(|mark| mark.index >= last.0)).await;
    };
    if tokio::time::timeout(CATCH_UP_LIMIT, caught_up).await.is_err() {
        tracing::warn!(broker_group = %group.id(), "backing up a replica that lags behind its leader");
    }
}

/// A pause of the Kafka transaction coordinators (ADR 0031). Checkpoints that are taken during it agree on every
/// transaction: its coordinator knows all participants, and they have all records of a decided one.
struct Pause<'a> {
    shared: &'a Shared,
    groups: Vec<&'a RaftGroup>,
    until: TimestampMs,
}

impl<'a> Pause<'a> {
    /// Lets lagging replicas catch up first, which keeps the pause short.
    async fn prepare(shared: &'a Shared, groups: Vec<&'a RaftGroup>) -> Self {
        join_all(groups.iter().map(|group| catch_up(shared, group))).await;
        Self { shared, groups, until: TimestampMs(shared.clock.now().0 + PAUSE_LIMIT.as_millis() as i64) }
    }

    /// Returns once this node has applied everything that was committed before the last coordinator paused.
    async fn begin(&self) -> io::Result<()> {
        let until = self.until;
        self.propose(TransactionCommand::Pause { until }).await?;
        // One coordinator may have decided a transaction whose records follow another group's first command.
        self.propose(TransactionCommand::Pause { until }).await.map(drop)
    }

    /// Fails if a coordinator has not been paused all the time.
    async fn end(self) -> io::Result<()> {
        if self.propose(TransactionCommand::Resume { until: self.until }).await?.contains(&Response::Unchanged) {
            return Err(io::Error::other(format!(
                "the pause of Kafka transactions ended early: another backup started, the checkpoints took over {} s, or the nodes' clocks differ; retry",
                PAUSE_LIMIT.as_secs()
            )));
        }
        Ok(())
    }

    /// Proposes a command to all groups, and waits until this node has applied it.
    async fn propose(&self, command: TransactionCommand) -> io::Result<Vec<Response>> {
        let (body, deadline) = (Command::Transactions(command).encode(), Instant::now() + PROPOSE_LIMIT);
        let propose = async |group: &RaftGroup| {
            let failed = |reason: String| {
                io::Error::other(format!(
                    "broker group {}: {reason}; retry, or use --with-uncommitted if the group cannot commit",
                    group.id()
                ))
            };
            let proposed = self.shared.propose(group.id(), body.clone(), FlushPolicy::Now, deadline).await;
            let (index, response) = proposed.map_err(|error| failed(error.to_string()))?;
            let mut applied = group.applied();
            let reached = applied.wait_for(|mark| mark.is_some_and(|mark| mark.index >= index.0));
            let is_applied = matches!(tokio::time::timeout_at(deadline.into(), reached).await, Ok(Ok(_)));
            if is_applied { Ok(response.0) } else { Err(failed("this node lags behind the leader".to_owned())) }
        };
        join_all(self.groups.iter().map(|group| propose(group))).await.into_iter().collect()
    }
}

/// A broker group whose state has been checkpointed.
struct Checkpointed<'a> {
    group: &'a RaftGroup,
    applied: Option<Mark>,
    /// Pauses the cleaner: the checkpoint needs its batches even if log start offsets advance meanwhile.
    _copying: MutexGuard<'a, ()>,
}

/// Writes a checkpoint inside the data directory, where it needs only hard links.
fn checkpoint<'a>((group, copying): (&'a RaftGroup, MutexGuard<'a, ()>)) -> io::Result<(Checkpointed<'a>, Scratch)> {
    let parent = group.cell.scratch_dir();
    fs::create_dir_all(&parent).map_err(named(&parent))?;
    let scratch = Scratch(parent.join(format!("outgoing-{}", uuid::Uuid::new_v4())));
    let applied = group.cell.copy_to(&scratch.0)?;
    Ok((Checkpointed { group, applied, _copying: copying }, scratch))
}

/// A broker group whose state is in the backup.
struct StateCopy<'a> {
    checkpointed: Checkpointed<'a>,
    dir: PathBuf,
    /// The backup's copy of the state.
    state: Box<dyn ReplicatedState>,
}

fn copy_state<'a>(
    (checkpointed, scratch): (Checkpointed<'a>, Scratch),
    dir: &Path,
    with_uncommitted: bool,
) -> io::Result<StateCopy<'a>> {
    let group = checkpointed.group;
    let dir = dir.join(group.id().to_string());
    copy_flat(&scratch.0, &dir.join("state"))?;
    let end = group.log().last().filter(|_| with_uncommitted).map_or(0, |(_, index)| index.0 + 1);
    let state = group.cell.apply_to_copy(&dir.join("state"), end)?;
    Ok(StateCopy { checkpointed, dir, state })
}

/// Returns the group's manifest and its line of the report. With `with_uncommitted` this may be the last replica, so a backup
/// without the batches that are lost is better than none.
async fn write_packs(
    shared: &Shared,
    copy: StateCopy<'_>,
    with_uncommitted: bool,
) -> io::Result<(GroupManifest, String)> {
    let Checkpointed { group, applied, .. } = copy.checkpointed;
    let (id, dir) = (group.id(), copy.dir.join(PACKS));
    let last =
        copy.state.applied().ok_or_else(|| io::Error::other(format!("broker group {id} has applied nothing yet")))?;
    let live = LiveBatches { state: copy.state.files(), sources: group.sources.clone() };
    files::create_dir_all(&dir).map_err(named(&dir))?;
    let (mut packs, mut bytes, mut lost) = (0, 0, Vec::new());
    for mut rest in live.split_by_files(LogIndex(0)..LogIndex(last.index + 1)) {
        while let Some((range, _)) = live.next_pack(rest.clone()).await? {
            rest.start = range.end;
            let (mut reader, mut writer) = (live.read(range.clone()), PackWriter::new(Arc::new(RealDisk), &dir, range));
            reader.lost = with_uncommitted.then(Vec::new);
            while let Some(page) = reader.next().await? {
                // Producers and other processes use space meanwhile.
                check_room(&dir, page_bytes(&page), room_bytes(shared, &dir)?)?;
                writer = write_page(writer, page).await?;
            }
            lost.extend(reader.lost.into_iter().flatten().map(|location| location.index));
            if let Some(pack) = finish_pack(writer).await? {
                pack.publish().map_err(io::Error::other)?;
                (packs, bytes) = (packs + 1, bytes + pack.size_bytes());
            }
        }
    }
    files::sync_dir(&dir)?;
    let mut line = format!("broker group {id}: up to log index {}, {bytes} bytes of records", last.index);
    if with_uncommitted {
        // Only a leader truncates entries, and its log is then the better backup.
        let is_current = || group.log().term_of(LogIndex(last.index)).is_ok_and(|term| term == Some(Term(last.term)));
        if applied != Some(last) && !is_current() {
            return Err(io::Error::other(format!(
                "entries of broker group {id} were truncated during the backup: another node is the leader, so back up committed entries only"
            )));
        }
        let uncommitted = last.index + 1 - applied.map_or(0, |mark| mark.index + 1);
        line += &format!(", {uncommitted} entries not yet applied on this node");
    }
    if let Some(first) = lost.iter().min() {
        line += &format!(
            "; without {} corrupt or missing batches, starting at log index {first}, that no other node could provide",
            lost.len()
        );
    }
    Ok((GroupManifest { broker_group: id.0, term: last.term, index: last.index, packs }, line))
}

/// Creates `<to>/node-<id>` for each node of a new cluster from a backup. Returns one report line per node. Blocks.
///
/// # Errors
/// The backup is incomplete or corrupt, a directory cannot be written, or `to` is not empty or lacks space. A failed restore
/// deletes its files.
pub fn restore(
    from: &Path,
    to: &Path,
    cluster_name: &str,
    broker_groups: u32,
    nodes: &[NodeAddress],
    log: &LogOptions,
) -> io::Result<Vec<String>> {
    let manifest: Option<Manifest> = files::read_json(&from.join(MANIFEST))?;
    let manifest = manifest.ok_or_else(|| {
        let reason = format!("{} has no {MANIFEST}: expected a finished backup", from.display());
        io::Error::new(io::ErrorKind::NotFound, reason)
    })?;
    if manifest.format_version != FORMAT_VERSION {
        let found = manifest.format_version;
        return Err(invalid(format!(
            "the backup has version {found}, expected {FORMAT_VERSION}: use the duolog that wrote it"
        )));
    }
    if manifest.groups.len() != broker_groups as usize {
        let found = manifest.groups.len();
        return Err(invalid(format!(
            "the backup has {found} broker groups, but broker_groups = {broker_groups}: expected the same"
        )));
    }
    begin(to)?;
    check_room(to, files::dir_bytes(&from.join("groups"))? * nodes.len() as u64, RealDisk.usage(to)?.free_bytes)?;
    let mut unfinished = Unfinished::default();
    let cluster_id = uuid::Uuid::new_v4().to_string();
    let member = |node: &NodeAddress| (node.id.0, node.member(uuid::Uuid::new_v4().to_string()));
    let members: std::collections::BTreeMap<u64, _> = nodes.iter().map(member).collect();
    let voters = members.keys().copied().collect();
    let membership = Membership::new(vec![voters], members.clone()).map_err(io::Error::other)?;
    // All nodes must get identical logs.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut lines = Vec::new();
    for (id, member) in &members {
        let dir = to.join(format!("node-{id}"));
        unfinished.create_dir(dir.clone())?;
        for group in &manifest.groups {
            let name = group.broker_group.to_string();
            restore_group(
                group,
                &from.join("groups").join(&name),
                &dir.join("groups").join(&name),
                &membership,
                now,
                log,
            )?;
        }
        let file = NodeFile {
            cluster_id: Some(cluster_id.clone()),
            restored_from: Some(manifest.cluster_id.clone().unwrap_or_default()),
            ..NodeFile::new(cluster_name, NodeId(*id), Incarnation(member.incarnation.clone()))
        };
        // Written last, so that no node starts on an incomplete directory.
        files::write_json(&dir.join("node.json"), &file)?;
        lines.push(format!("node {id}: {}", dir.display()));
    }
    files::sync_dir(to)?;
    unfinished.finish();
    Ok(lines)
}

fn restore_group(
    group: &GroupManifest,
    from: &Path,
    to: &Path,
    membership: &Membership<u64, Member>,
    now: Duration,
    options: &LogOptions,
) -> io::Result<()> {
    let state_dir = to.join("state");
    let first = state_dir.join("db-1");
    copy_flat(&from.join("state"), &first)?;
    write_current(&state_dir, &first)?;
    restore_packs(&from.join(PACKS), &to.join("log"), group.packs)?;
    let (observer, _) = ProgressObserver::new();
    let (log, _) =
        CommitLog::open(Arc::new(RealDisk), &to.join("log"), options.clone(), observer).map_err(io::Error::other)?;
    // The term must exceed any that the old cluster reached after the backup, because running clients reject an older
    // leader epoch. Unix time in minutes is about 30 million, far below Kafka's maximum leader epoch.
    let term = (now.as_secs() / 60).max(group.term + 1);
    log.purge(LogIndex(group.index), Term(group.term));
    let entry =
        RaftEntry { log_id: raft_log_id(term, group.index + 1), payload: EntryPayload::Membership(membership.clone()) };
    let mut entries = vec![to_log_entry(&entry)];
    if group.broker_group == BrokerGroupId::SYSTEM.0 {
        entries.push(skip_producer_ids(now, Term(term), LogIndex(group.index + 2)));
    } else {
        let (index, body) = (LogIndex(group.index + 2), Command::Transactions(TransactionCommand::Restore).encode());
        let kind = EntryKind::Command.to_byte();
        entries.push(LogEntry { index, term: Term(term), kind, flush: FlushPolicy::Now, body });
    }
    log.append(entries, None).map_err(io::Error::other)?;
    let voted_for = membership.voter_ids().min().unwrap_or(0);
    // The log orders this write, and the final flush makes it durable.
    log.save_vote(encode_vote(&RaftVote::new(term, voted_for)), Box::new(|_| {}));
    log.flush_and_wait().map_err(io::Error::other)?;
    log.close().map_err(io::Error::other)?;
    files::sync_dir(to)
}

/// Skips the producer ids that the old cluster may have assigned after the backup. Those producers may still run.
fn skip_producer_ids(now: Duration, term: Term, index: LogIndex) -> LogEntry {
    let next = ProducerId(i64::try_from(now.as_millis()).unwrap_or(i64::MAX / 2));
    let body = Command::Catalog(CatalogCommand::SkipProducerIds { next }).encode();
    LogEntry { index, term, kind: EntryKind::Command.to_byte(), flush: FlushPolicy::Now, body }
}

/// Verifies the packs of a backup, and copies them into a log's directory.
fn restore_packs(from: &Path, to: &Path, expected: u64) -> io::Result<()> {
    let mut found = 0;
    for entry in fs::read_dir(from).map_err(named(from))? {
        let verified =
            PackScan::open(&RealDisk, &entry?.path()).and_then(|mut scan| scan.try_for_each(|chunk| chunk.map(drop)));
        verified.map_err(|error| invalid(format!("the backup is corrupt: {error}")))?;
        found += 1;
    }
    if found != expected {
        return Err(invalid(format!("{}: expected {expected} packs, found {found}", from.display())));
    }
    copy_flat(from, to)
}

/// Durably copies a directory without subdirectories.
fn copy_flat(from: &Path, to: &Path) -> io::Result<()> {
    files::create_dir_all(to).map_err(named(to))?;
    for entry in fs::read_dir(from).map_err(named(from))? {
        let path = entry?.path();
        let copy = to.join(path.file_name().expect("an entry of a directory has a name"));
        fs::copy(&path, &copy).map_err(named(&path))?;
        File::open(&copy)?.sync_all().map_err(named(&copy))?;
    }
    files::sync_dir(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_stays_below_backup_dir() {
        let temp_dir = tempfile::tempdir().unwrap();
        let outside = temp_dir.path().canonicalize().unwrap();
        let root = outside.join("backups");
        for requested in [PathBuf::from("a/b"), PathBuf::from("./a/b"), root.join("a/b")] {
            assert_eq!(confine(Some(&root), &requested).unwrap(), root.join("a/b"));
        }
        std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
        std::os::unix::fs::symlink(outside.join("missing"), root.join("dangling")).unwrap();
        let relative = ["", "../a", "a/../../b", "link", "link/a", "dangling"].map(PathBuf::from);
        for requested in relative.into_iter().chain([outside.join("backups-2"), root.join("../a"), root.clone()]) {
            let error = confine(Some(&root), &requested).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{requested:?}: {error}");
        }
        assert!(confine(None, &root).unwrap_err().to_string().contains("no backup_dir"));
    }
}
