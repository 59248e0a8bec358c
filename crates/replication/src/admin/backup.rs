//! Backup and restore. One node writes the backup, and a restore creates a new cluster from it.
//!
//! ```text
//! backup.json              the manifest; written last, so it marks the backup as complete
//! groups/<id>/state/       a checkpoint of the state
//! groups/<id>/entries      committed entries: length u32, CRC-32C u32, message `Entry`; little endian
//! ```
//!
//! A group's state and entries end at the same log index. The catalog is copied after the data groups, so that it
//! contains every topic that they hold. Kafka transactions are paused while the data groups are checkpointed.
//!
//! A restored node looks as if it had just installed a snapshot. The entries are in archives, and the Raft log starts
//! above them with a membership entry. In the system group, an entry that skips producer ids follows, and in a
//! data group, one that aborts ongoing Kafka transactions and fences their producers. All data
//! directories are created together, with a new cluster id and new incarnations, so nodes of the old cluster or of
//! another restore are never accepted as members.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use duolog_commit_log::{ArchiveWriter, CommitLog, LogEntry, LogError, LogOptions, RealDisk};
use duolog_state::command::{CatalogCommand, Command, TransactionCommand};
use duolog_state::{EntryKind, Response};
use duolog_types::{BrokerGroupId, FlushPolicy, Incarnation, LogIndex, NodeId, ProducerId, Term, TimestampMs};
use futures_util::future::join_all;
use openraft::{EntryPayload, Membership};
use parking_lot::MutexGuard;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::cluster::{NodeAddress, Shared};
use crate::model::identity::{FORMAT_VERSION, NodeFile};
use crate::model::type_config::{Member, RaftEntry, RaftVote, raft_log_id};
use crate::model::watermarks::Mark;
use crate::raft::group::RaftGroup;
use crate::storage::entries;
use crate::storage::log_store::{ProgressObserver, encode_vote};
use crate::storage::snapshot::{Scratch, SnapshotSource};
use crate::storage::state_dir::write_current;
use crate::transport::codec::{self, proto, to_log_entry};
use crate::util::blocking::blocking;
use crate::util::files;

/// Version of the backup's layout.
const BACKUP_VERSION: u32 = 2;
const MANIFEST: &str = "backup.json";
const ENTRIES: &str = "entries";
/// Total time per broker group to wait for repairs that fail.
const REPAIRS_LIMIT: Duration = Duration::from_secs(60);
/// Timeout for a lagging replica to catch up.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);
/// How long Kafka transactions stay paused if the node fails during its checkpoints.
const PAUSE_LIMIT: Duration = Duration::from_secs(30);
/// Timeout for a command of the pause. It spans a leader election.
const PROPOSE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of an entry with its frame.
const MESSAGE_BYTES_MAX: usize = codec::MESSAGE_BYTES_MAX;

/// Contents of `backup.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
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
    entries: u64,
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

/// Writes a backup of all applied entries, plus the unapplied ones if `with_uncommitted` is set. Returns one report
/// line per broker group.
///
/// # Errors
/// The directory is not empty, I/O failed, transactions could not be paused, or uncommitted entries changed during the backup.
pub(crate) async fn write(shared: &Arc<Shared>, dir: &Path, with_uncommitted: bool) -> io::Result<Vec<String>> {
    let mut groups: Vec<Arc<RaftGroup>> = shared.groups().cloned().collect();
    groups.sort_unstable_by_key(|group| (group.id() == BrokerGroupId::SYSTEM, group.id()));
    let file = shared.identity.get();
    let (shared, dir, runtime) = (shared.clone(), dir.to_owned(), Handle::current());
    let write = move || {
        begin(&dir)?;
        let mut manifest = Manifest {
            format_version: BACKUP_VERSION,
            cluster_name: file.cluster_name,
            cluster_id: file.cluster_id,
            node_id: file.node_id.0,
            groups: Vec::new(),
        };
        // Checkpoint all states before the slow copies. References between broker groups, such as committed offsets,
        // are then from the same time. A wait for a lock must not prolong the pause.
        let mut locked: Vec<_> = groups.iter().map(|group| (&**group, group.copying.lock())).collect();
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
        let begun = checkpoints.into_iter().map(copy).collect::<io::Result<Vec<_>>>()?;
        let mut lines = Vec::new();
        for begun in begun {
            let id = begun.checkpointed.group.id();
            let (written, uncommitted, corrupt) = write_entries(begun, with_uncommitted, &runtime)?;
            let GroupManifest { index, entries, .. } = written;
            let mut line = format!("broker group {id}: up to log index {index}, {entries} entries");
            if with_uncommitted {
                line += &format!(", {uncommitted} of them not yet applied on this node");
            }
            if let Some(first) = corrupt.first() {
                line += &format!(
                    "; without the records of {} corrupt entries, starting at log index {first}, that no other node could provide",
                    corrupt.len()
                );
            }
            lines.push(line);
            manifest.groups.push(written);
        }
        files::write_json(&dir.join(MANIFEST), &manifest)?;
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
        let end = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + PAUSE_LIMIT;
        Self { shared, groups, until: TimestampMs(i64::try_from(end.as_millis()).unwrap_or(i64::MAX)) }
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
                "the pause of Kafka transactions ended early: another backup started, the checkpoints took over {} s, or the nodes' clocks differ; retry with an empty directory",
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
    first: LogIndex,
    /// An absent entry from here on was not deleted by retention.
    first_needed: LogIndex,
    applied: Option<Mark>,
    /// Blocks deletion: the checkpoint needs its entries even if log start offsets advance meanwhile.
    _copying: MutexGuard<'a, ()>,
}

/// Writes a checkpoint inside the data directory, where it needs only hard links.
fn checkpoint<'a>((group, copying): (&'a RaftGroup, MutexGuard<'a, ()>)) -> io::Result<(Checkpointed<'a>, Scratch)> {
    // Before the checkpoint, whose own first needed entry is not earlier.
    let first_needed = group.cell.first_needed()?;
    let first = group.log().segments().iter().map(|segment| segment.first).fold(first_needed, LogIndex::min);
    let parent = group.cell.scratch_dir();
    fs::create_dir_all(&parent).map_err(named(&parent))?;
    let scratch = Scratch(parent.join(format!("outgoing-{}", uuid::Uuid::new_v4())));
    let applied = group.cell.copy_to(&scratch.0)?;
    Ok((Checkpointed { group, first, first_needed, applied, _copying: copying }, scratch))
}

/// A broker group whose state is in the backup.
struct Begun<'a> {
    checkpointed: Checkpointed<'a>,
    dir: PathBuf,
    last: Mark,
}

fn copy_state<'a>(
    (checkpointed, scratch): (Checkpointed<'a>, Scratch),
    dir: &Path,
    with_uncommitted: bool,
) -> io::Result<Begun<'a>> {
    let Checkpointed { group, applied, .. } = checkpointed;
    let dir = dir.join(group.id().to_string());
    let state_dir = dir.join("state");
    copy_flat(&scratch.0, &state_dir)?;
    let end = group.log().last().map_or(0, |(_, index)| index.0 + 1);
    let last = if with_uncommitted { group.cell.apply_to_copy(&state_dir, end)?.applied() } else { applied };
    let last = last.ok_or_else(|| io::Error::other(format!("broker group {} has applied nothing yet", group.id())))?;
    Ok(Begun { checkpointed, dir, last })
}

/// Returns the manifest, the number of unapplied entries and the corrupt entries, which are written as blanks. With
/// `with_uncommitted` this may be the last replica, so a partial backup is better than none.
fn write_entries(
    begun: Begun<'_>,
    with_uncommitted: bool,
    runtime: &Handle,
) -> io::Result<(GroupManifest, u64, Vec<LogIndex>)> {
    let Begun { checkpointed: Checkpointed { group, first, first_needed, applied, .. }, ref dir, last } = begun;
    let log = group.log();
    let path = dir.join(ENTRIES);
    let mut file = BufWriter::new(File::create(&path).map_err(named(&path))?);
    let (mut entries, mut last_term, mut corrupt, mut repair_budget) = (0, None, Vec::new(), REPAIRS_LIMIT);
    let stored = group.entries();
    for index in (first.0..=last.index).map(LogIndex) {
        let begun = Instant::now();
        let read = match repair_budget.is_zero() {
            true => log.read_any(index).map_err(io::Error::other),
            false => runtime.block_on(stored.read(index)),
        };
        let is_applied = applied.is_some_and(|applied| index.0 <= applied.index);
        let read = read.and_then(|entry| match entry {
            None if index >= first_needed && is_applied => Err(entries::missing(index)),
            entry => Ok(entry),
        });
        let entry = match read {
            Ok(Some(entry)) => entry,
            Ok(None) => continue,
            Err(error) if with_uncommitted && is_corruption(&error) && is_applied => {
                repair_budget = repair_budget.saturating_sub(begun.elapsed());
                corrupt.push(index);
                let term = if index.0 == last.index { Term(last.term) } else { last_term.unwrap_or(Term(0)) };
                // Leave no gap: a node that joins later would treat all earlier entries as deleted.
                empty(index, term)
            }
            Err(error) => return Err(error),
        };
        last_term = Some(entry.term);
        let message = codec::log_entry_to_wire(entry).encode_to_vec();
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        file.write_all(&length.to_le_bytes())?;
        file.write_all(&crc32c::crc32c(&message).to_le_bytes())?;
        file.write_all(&message)?;
        entries += 1;
    }
    file.into_inner().map_err(|error| error.into_error())?.sync_all()?;
    files::sync_dir(dir)?;
    // Only a leader truncates entries, and its log is then the better backup. If the last entry was deleted, the purge
    // mark has its term.
    let (end, term) = (LogIndex(last.index), Some(Term(last.term)));
    if with_uncommitted && last_term != term && log.term_of(end).map_err(io::Error::other)? != term {
        return Err(io::Error::other(format!(
            "entries of broker group {} were truncated during the backup: another node is the leader, so back up committed entries only",
            group.id()
        )));
    }
    let uncommitted = last.index + 1 - applied.map_or(0, |mark| mark.index + 1);
    Ok((
        GroupManifest { broker_group: group.id().0, term: last.term, index: last.index, entries },
        uncommitted,
        corrupt,
    ))
}

/// A placeholder for a lost entry.
fn empty(index: LogIndex, term: Term) -> LogEntry {
    LogEntry { index, term, kind: EntryKind::Blank.to_byte(), flush: FlushPolicy::Now, body: Bytes::new() }
}

/// Whether the entry is corrupt or missing. Other errors may be transient.
fn is_corruption(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<LogError>());
    matches!(cause, Some(LogError::Corrupt { .. })) || error.kind() == io::ErrorKind::NotFound
}

/// Creates `<to>/node-<id>` for each node of a new cluster from a backup. Returns one report line per node. Blocks.
///
/// # Errors
/// The backup is incomplete or corrupt, a directory cannot be written, or `to` is not empty.
pub fn restore(
    from: &Path,
    to: &Path,
    (cluster_name, broker_groups): (&str, u32),
    nodes: &[NodeAddress],
    log: &LogOptions,
) -> io::Result<Vec<String>> {
    let manifest: Option<Manifest> = files::read_json(&from.join(MANIFEST))?;
    let manifest = manifest.ok_or_else(|| {
        let reason = format!("{} has no {MANIFEST}: expected a finished backup", from.display());
        io::Error::new(io::ErrorKind::NotFound, reason)
    })?;
    if manifest.format_version != BACKUP_VERSION {
        let found = manifest.format_version;
        return Err(invalid(format!(
            "the backup has version {found}, expected {BACKUP_VERSION}: use the duolog that wrote it"
        )));
    }
    if manifest.groups.len() != broker_groups as usize {
        let found = manifest.groups.len();
        return Err(invalid(format!(
            "the backup has {found} broker groups, but broker_groups = {broker_groups}: expected the same"
        )));
    }
    begin(to)?;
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
        fs::create_dir(&dir).map_err(named(&dir))?;
        for group in &manifest.groups {
            let name = group.broker_group.to_string();
            restore_group(
                group,
                &from.join("groups").join(&name),
                &dir.join("groups").join(&name),
                (&membership, now),
                log,
            )?;
        }
        let file = NodeFile {
            format_version: FORMAT_VERSION,
            cluster_name: cluster_name.to_owned(),
            cluster_id: Some(cluster_id.clone()),
            node_id: NodeId(*id),
            incarnation: Incarnation(member.incarnation.clone()),
            restored_from: Some(manifest.cluster_id.clone().unwrap_or_default()),
        };
        // Written last, so that no node starts on an incomplete directory.
        files::write_json(&dir.join("node.json"), &file)?;
        lines.push(format!("node {id}: {}", dir.display()));
    }
    files::sync_dir(to)?;
    Ok(lines)
}

fn restore_group(
    group: &GroupManifest,
    from: &Path,
    to: &Path,
    (membership, now): (&Membership<u64, Member>, Duration),
    options: &LogOptions,
) -> io::Result<()> {
    let state_dir = to.join("state");
    let first = state_dir.join("db-1");
    copy_flat(&from.join("state"), &first)?;
    write_current(&state_dir, &first)?;
    let (observer, _) = ProgressObserver::new();
    let (log, _) =
        CommitLog::open(Arc::new(RealDisk), &to.join("log"), options.clone(), observer).map_err(io::Error::other)?;
    let found = restore_entries(&log, &from.join(ENTRIES), group)?;
    if found != group.entries {
        return Err(invalid(format!("{}: expected {} entries, found {found}", from.display(), group.entries)));
    }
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

/// Reads the entries into archives, one per contiguous range.
fn restore_entries(log: &CommitLog, path: &Path, group: &GroupManifest) -> io::Result<u64> {
    let mut file = BufReader::new(File::open(path).map_err(named(path))?);
    let mut archive: Option<(ArchiveWriter, LogIndex)> = None;
    let mut count = 0;
    while let Some(entry) = next_entry(&mut file).map_err(named(path))? {
        if entry.index.0 > group.index {
            return Err(invalid(format!(
                "{}: entry {} is past the last index, {}",
                path.display(),
                entry.index,
                group.index
            )));
        }
        let continues = archive.as_ref().is_some_and(|(_, next)| *next == entry.index);
        if !continues && let Some((done, _)) = archive.take() {
            done.finish().map_err(io::Error::other)?;
        }
        let (writer, next) = archive.get_or_insert_with(|| (log.archive_writer(entry.index), entry.index));
        writer.append(&entry).map_err(io::Error::other)?;
        *next = LogIndex(entry.index.0 + 1);
        count += 1;
    }
    if let Some((done, _)) = archive {
        done.finish().map_err(io::Error::other)?;
    }
    Ok(count)
}

/// The next entry; `None` at the end of the file.
fn next_entry(file: &mut impl Read) -> io::Result<Option<LogEntry>> {
    let mut head = [0; 8];
    match file.read(&mut head[..1])? {
        0 => return Ok(None),
        _ => file.read_exact(&mut head[1..])?,
    }
    let (length, crc) = head.split_at(4);
    let number = |bytes: &[u8]| u32::from_le_bytes(bytes.try_into().expect("four bytes"));
    let length = number(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(invalid(format!("found an entry of {length} bytes, expected at most {MESSAGE_BYTES_MAX}")));
    }
    let mut message = vec![0; length];
    file.read_exact(&mut message)?;
    if crc32c::crc32c(&message) != number(crc) {
        return Err(invalid("entry checksum mismatch: the backup is corrupt".to_owned()));
    }
    let entry = proto::Entry::decode(Bytes::from(message)).map_err(io::Error::other)?;
    codec::log_entry_from_wire(entry).map(Some).map_err(|status| invalid(status.message().to_owned()))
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
