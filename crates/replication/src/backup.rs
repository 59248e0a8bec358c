//! Backups: what a cluster held, as files of one node, and a new cluster made of them.
//!
//! ```text
//! backup.json              what is in it; written last: without it there is no backup
//! groups/<id>/state/       a checkpoint of the state
//! groups/<id>/entries      committed entries: length u32, CRC-32C u32, message `Entry`; little endian
//! ```
//!
//! A group's state and entries end at the same log index. Data groups come first and the catalog last, so that the catalog knows
//! every topic that a data group holds.
//!
//! A restored node is like one that has just installed a snapshot: the entries are in archives, Raft's log begins above them, with an
//! entry that names the new members; in the system group another one follows, about producer ids. All nodes are made in one go: cluster id and incarnations are new, so that neither a node
//! of the old cluster nor one of another restore is ever taken for a member.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use duolog_commit_log::{ArchiveWriter, CommitLog, LogEntry, LogError, LogOptions, RealDisk};
use duolog_state::EntryKind;
use duolog_state::command::{CatalogCommand, Command};
use duolog_types::{BrokerGroupId, FlushWish, Incarnation, LogIndex, NodeId, ProducerId, Term};
use openraft::{EntryPayload, Membership};
use parking_lot::MutexGuard;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::blocking::blocking;
use crate::cluster::{NodeAddress, Shared};
use crate::entries;
use crate::files;
use crate::group::BrokerGroup;
use crate::identity::{FORMAT_VERSION, NodeFile};
use crate::log_store::{ProgressObserver, encode_vote, to_log_entry};
use crate::snapshot::SnapshotSource;
use crate::state_cell::write_current;
use crate::type_config::{RaftEntry, RaftVote, raft_log_id};
use crate::watermarks::Mark;
use crate::wire::{self, proto};

/// Version of the backup's layout.
const BACKUP_VERSION: u32 = 2;
const MANIFEST: &str = "backup.json";
const ENTRIES: &str = "entries";
/// How long repairs that fail are waited for in a broker group, all together.
const REPAIRS_LIMIT: Duration = Duration::from_secs(60);
/// How long a replica that is behind is waited for.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);
/// An entry and its frame are no longer.
const MESSAGE_BYTES_MAX: usize = wire::MESSAGE_BYTES_MAX;

/// What `backup.json` holds.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    format_version: u32,
    cluster_name: String,
    cluster_id: Option<String>,
    /// The node that made it.
    node_id: u64,
    groups: Vec<GroupManifest>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupManifest {
    broker_group: u32,
    /// Everything up to this log id is in it.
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

/// A directory that is not there yet, or is empty.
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

/// Writes a backup of everything that this node has applied, and with `with_uncommitted` of what its logs hold behind that. Gives a line
/// per broker group.
///
/// # Errors
/// The directory is not empty, or something cannot be read or written; uncommitted entries changed meanwhile.
pub(crate) async fn write(shared: &Arc<Shared>, dir: &Path, with_uncommitted: bool) -> io::Result<Vec<String>> {
    let mut groups: Vec<Arc<BrokerGroup>> = shared.groups().cloned().collect();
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
        // All states before the first entry, which may take long: what one broker group says of another, as committed offsets do, is of the same
        // time.
        let mut begun = Vec::new();
        for group in &groups {
            // What the others hold the catalog must know.
            if group.id() == BrokerGroupId::SYSTEM && !with_uncommitted {
                runtime.block_on(catch_up(&shared, group));
            }
            begun.push(begin_group(group, &dir.join("groups"), with_uncommitted)?);
        }
        let mut lines = Vec::new();
        for begun in begun {
            let id = begun.group.id();
            let (written, uncommitted, damaged) = write_entries(begun, with_uncommitted, &runtime)?;
            let GroupManifest { index, entries, .. } = written;
            let mut line = format!("broker group {id}: up to log index {index}, {entries} entries");
            if with_uncommitted {
                line += &format!(", {uncommitted} of them behind what this node has applied");
            }
            if let Some(first) = damaged.first() {
                line += &format!(
                    "; without the records of {} damaged ones, from log index {first} on, that no other node gave",
                    damaged.len()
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

/// Waits until this replica has applied what its leader has, if there is one, and for a while.
async fn catch_up(shared: &Shared, group: &BrokerGroup) {
    let caught_up = async {
        let Some((_, last)) = shared.leader_last(group).await else { return };
        // The watch ends with the node.
        let _ = group.applied().wait_for(|mark| mark.is_some_and(|mark| mark.index >= last.0)).await;
    };
    if tokio::time::timeout(CATCH_UP_LIMIT, caught_up).await.is_err() {
        tracing::warn!(broker_group = %group.id(), "the backup is made of a replica that is behind its leader");
    }
}

/// A broker group whose state is written.
struct Begun<'a> {
    group: &'a BrokerGroup,
    dir: PathBuf,
    first: LogIndex,
    /// An absent entry from here on was not deleted by retention.
    first_needed: LogIndex,
    applied: Option<Mark>,
    last: Mark,
    /// Where log start offsets are moved meanwhile, the state does not know it: it wants the entries.
    _copying: MutexGuard<'a, ()>,
}

fn begin_group<'a>(group: &'a Arc<BrokerGroup>, dir: &Path, with_uncommitted: bool) -> io::Result<Begun<'a>> {
    let dir = dir.join(group.id().to_string());
    files::create_dir_all(&dir).map_err(named(&dir))?;
    let copying = group.copying.lock();
    // Before the checkpoint, whose own first needed entry is not earlier.
    let first_needed = group.cell.first_needed()?;
    let first = group.log().segments().iter().map(|segment| segment.first).fold(first_needed, LogIndex::min);
    let state_dir = dir.join("state");
    let applied = group.cell.copy_to(&state_dir)?;
    let end = group.log().last().map_or(0, |(_, index)| index.0 + 1);
    let last = if with_uncommitted { group.cell.apply_to_copy(&state_dir, end)?.applied() } else { applied };
    let last = last.ok_or_else(|| io::Error::other(format!("broker group {} has applied nothing yet", group.id())))?;
    Ok(Begun { group, dir, first, first_needed, applied, last, _copying: copying })
}

/// Gives what was written, how many entries of it were not applied, and the damaged ones, which are empty there. With uncommitted entries
/// there may be nobody else who has them, and what is left is worth having.
fn write_entries(
    begun: Begun<'_>,
    with_uncommitted: bool,
    runtime: &Handle,
) -> io::Result<(GroupManifest, u64, Vec<LogIndex>)> {
    let Begun { group, ref dir, first, first_needed, applied, last, .. } = begun;
    let log = group.log();
    let path = dir.join(ENTRIES);
    let mut file = BufWriter::new(File::create(&path).map_err(named(&path))?);
    let (mut entries, mut last_term, mut damaged, mut patience) = (0, None, Vec::new(), REPAIRS_LIMIT);
    let stored = group.entries();
    for index in (first.0..=last.index).map(LogIndex) {
        let begun = Instant::now();
        let read = match patience.is_zero() {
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
            Err(error) if with_uncommitted && is_damage(&error) && is_applied => {
                patience = patience.saturating_sub(begun.elapsed());
                damaged.push(index);
                let term = if index.0 == last.index { Term(last.term) } else { last_term.unwrap_or(Term(0)) };
                // Not a gap: a node that joins later would take what lies before it for deleted.
                empty(index, term)
            }
            Err(error) => return Err(error),
        };
        last_term = Some(entry.term);
        let message = wire::log_entry_to_wire(entry).encode_to_vec();
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        file.write_all(&length.to_le_bytes())?;
        file.write_all(&crc32c::crc32c(&message).to_le_bytes())?;
        file.write_all(&message)?;
        entries += 1;
    }
    file.into_inner().map_err(|error| error.into_error())?.sync_all()?;
    files::sync_dir(dir)?;
    // Only a leader takes entries back, and then what it has is the better backup. Where the last one is deleted, the purge mark has its term.
    let (end, term) = (LogIndex(last.index), Some(Term(last.term)));
    if with_uncommitted && last_term != term && log.term_of(end).map_err(io::Error::other)? != term {
        return Err(io::Error::other(format!(
            "entries of broker group {} were taken back meanwhile: another node leads, so make a backup of what is committed",
            group.id()
        )));
    }
    let uncommitted = last.index + 1 - applied.map_or(0, |mark| mark.index + 1);
    Ok((
        GroupManifest { broker_group: group.id().0, term: last.term, index: last.index, entries },
        uncommitted,
        damaged,
    ))
}

/// What stands for an entry that is lost.
fn empty(index: LogIndex, term: Term) -> LogEntry {
    LogEntry { index, term, kind: EntryKind::Blank.to_byte(), flush: FlushWish::Now, body: Bytes::new() }
}

/// Whether the entry is corrupt or missing. Other errors may be transient.
fn is_damage(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<LogError>());
    matches!(cause, Some(LogError::Corrupt { .. })) || error.kind() == io::ErrorKind::NotFound
}

/// Makes the data directories of a new cluster from a backup, `<to>/node-<id>` for each node. Gives a line per node. Blocks.
///
/// # Errors
/// The backup is not whole, the nodes cannot be made, or `to` is not empty.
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
    // All nodes have one log.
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
        // Last: without it nobody starts on a directory that is not whole.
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
    (membership, now): (&Membership<u64, crate::Member>, Duration),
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
    // Above every term that the old cluster may have reached since the backup: clients that live on do not believe in a leader of an older one.
    // Minutes are some thirty million, far from the greatest leader epoch that Kafka knows.
    let term = (now.as_secs() / 60).max(group.term + 1);
    log.purge(LogIndex(group.index), Term(group.term));
    let entry =
        RaftEntry { log_id: raft_log_id(term, group.index + 1), payload: EntryPayload::Membership(membership.clone()) };
    let mut entries = vec![to_log_entry(&entry)];
    if group.broker_group == BrokerGroupId::SYSTEM.0 {
        entries.push(skip_producer_ids(now, Term(term), LogIndex(group.index + 2)));
    }
    log.append(entries, None).map_err(io::Error::other)?;
    let voted_for = membership.voter_ids().min().unwrap_or(0);
    // The write is in the log's order; the flush at the end makes all of it durable.
    log.save_vote(encode_vote(&RaftVote::new(term, voted_for)), Box::new(|_| {}));
    log.flush_and_wait().map_err(io::Error::other)?;
    log.close().map_err(io::Error::other)?;
    files::sync_dir(to)
}

/// The old cluster may have given out more producer ids since the backup, to producers that live on: none of them may be given out again.
fn skip_producer_ids(now: Duration, term: Term, index: LogIndex) -> LogEntry {
    let next = ProducerId(i64::try_from(now.as_millis()).unwrap_or(i64::MAX / 2));
    let body = Command::Catalog(CatalogCommand::SkipProducerIds { next }).encode();
    LogEntry { index, term, kind: EntryKind::Command.to_byte(), flush: FlushWish::Now, body }
}

/// Reads the entries into archives, one for each run without a gap.
fn restore_entries(log: &CommitLog, path: &Path, group: &GroupManifest) -> io::Result<u64> {
    let mut file = BufReader::new(File::open(path).map_err(named(path))?);
    let mut archive: Option<(ArchiveWriter, LogIndex)> = None;
    let mut count = 0;
    while let Some(entry) = next_entry(&mut file).map_err(named(path))? {
        if entry.index.0 > group.index {
            return Err(invalid(format!(
                "{}: entry {} is behind the end, {}",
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
        return Err(invalid("an entry does not have its checksum: the backup is damaged".to_owned()));
    }
    let entry = proto::Entry::decode(Bytes::from(message)).map_err(io::Error::other)?;
    wire::log_entry_from_wire(entry).map(Some).map_err(|status| invalid(status.message().to_owned()))
}

/// Copies a directory that has only files, durably.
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
