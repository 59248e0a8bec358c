//! The node that writes a backup. It drives one replica of each broker group through the steps of [`source`].
//!
//! All checkpoints are taken before the slow copies, so references between broker groups, such as committed offsets, are from the same
//! time. Kafka transactions are paused while the data groups are checkpointed. The catalog follows them, so that it contains every
//! topic that they hold.

use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use duolog_commit_log::{Disk, RealDisk};
use duolog_state::Response;
use duolog_state::command::{Command, TransactionCommand};
use duolog_types::topology::{BROKER_GROUPS_MAX, Member};
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId, TimestampMs};
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status};

use super::source::{self, Chunks};
use super::{GroupManifest, MANIFEST, Manifest, PACKS, Unfinished, begin, check_room, named};
use crate::cluster::Shared;
use crate::model::identity::FORMAT_VERSION;
use crate::storage::snapshot::{self, PackTarget};
use crate::transport::codec::proto::snapshot_chunk::Kind;
use crate::transport::codec::proto::{BackupProgress, BackupStep};
use crate::util::blocking::blocking;
use crate::util::files;

/// How long Kafka transactions stay paused if the node fails during its checkpoints.
const PAUSE_LIMIT: Duration = Duration::from_secs(30);
/// Timeout for a command of the pause. It spans a leader election.
const PROPOSE_LIMIT: Duration = Duration::from_secs(10);

/// Writes a backup of all applied entries, plus the unapplied ones if `with_uncommitted` is set. Returns one report
/// line per broker group, and one with the directory.
///
/// # Errors
/// The directory is not empty, is not below `backup_dir` or lacks space, I/O or a replica failed, transactions could not be paused, or
/// uncommitted entries changed during the backup. A failed backup deletes its files.
pub(crate) async fn write(shared: &Arc<Shared>, dir: &Path, with_uncommitted: bool) -> io::Result<Vec<String>> {
    let (shared, dir, runtime) = (shared.clone(), dir.to_owned(), Handle::current());
    // The backup's disk may be slow, and a backup continues if its caller disconnects.
    blocking(move || {
        let dir = confine(shared.options.backup_dir.as_deref(), &dir)?;
        begin(&dir)?;
        runtime.block_on(collect(&shared, &dir, with_uncommitted))
    })
    .await
}

async fn collect(shared: &Shared, dir: &Path, with_uncommitted: bool) -> io::Result<Vec<String>> {
    let mut parts = prepare(shared, with_uncommitted).await?;
    check_room(dir, parts.iter().map(|part| part.bytes).sum(), room_bytes(shared, dir)?)?;
    let mut unfinished = Unfinished::default();
    unfinished.create_dir(dir.join("groups"))?;
    files::sync_dir(dir)?;
    checkpoint(shared, &mut parts, with_uncommitted).await?;
    let file = shared.identity.get();
    let mut manifest = Manifest {
        format_version: FORMAT_VERSION,
        cluster_name: file.cluster_name,
        cluster_id: file.cluster_id,
        node_id: file.node_id.0,
        broker_groups: parts.last().map_or(0, |part| part.group.0 + 1),
        groups: Vec::new(),
    };
    let mut parts = parts.into_iter().peekable();
    let mut lines = Vec::new();
    // The catalog is copied first, and has the number of groups.
    for id in 0..BROKER_GROUPS_MAX {
        match parts.next_if(|part| part.group.0 == id) {
            Some(part) => lines.push(part.copy(shared, dir, &mut manifest).await?),
            None if id >= manifest.broker_groups => break,
            None if with_uncommitted => {
                lines.push(format!(
                    "broker group {id}: MISSING, because no replica responds; a restore leaves it empty"
                ));
            }
            None => return Err(no_replica(BrokerGroupId(id))),
        }
    }
    files::write_json(&dir.join(MANIFEST), &manifest)?;
    unfinished.finish();
    lines.push(format!("directory: {}", dir.display()));
    Ok(lines)
}

fn no_replica(group: BrokerGroupId) -> io::Error {
    io::Error::other(format!(
        "no replica of broker group {group} has responded; check duolog cluster status, and retry"
    ))
}

/// Prepares a replica of each broker group that has one, ascending.
async fn prepare(shared: &Shared, with_uncommitted: bool) -> io::Result<Vec<Part>> {
    // A node that has restarted without a quorum may not know all groups.
    let count = if with_uncommitted { BROKER_GROUPS_MAX } else { shared.topology().groups.len().max(1) as u32 };
    let groups = (0..count).map(BrokerGroupId);
    let sources = join_all(groups.clone().map(|group| choose_source(shared, group, with_uncommitted))).await;
    let mut parts = Vec::new();
    // Each part takes a lock. The order prevents a deadlock with another backup.
    for (group, source) in groups.zip(sources) {
        match source {
            Some((node, member)) => parts.push(Part::prepare(shared, group, node, &member, with_uncommitted).await?),
            None if with_uncommitted && !group.is_system() => {}
            None => return Err(no_replica(group)),
        }
    }
    Ok(parts)
}

/// Prefers a replica that is in sync and does not move away, and among those the local one. With `with_uncommitted`, the newest log
/// comes first, because it has every committed entry that the others have (Raft §5.4.1).
async fn choose_source(shared: &Shared, group: BrokerGroupId, with_uncommitted: bool) -> Option<(NodeId, Member)> {
    let (members, in_sync, topology) = (shared.members(), shared.route(group).in_sync, shared.topology());
    let statuses = join_all(members.iter().map(|(node, member)| shared.query_status(group, *node, member))).await;
    let target = topology.groups.get(&group).map(|placement| placement.target()).unwrap_or_default();
    let ranked = members.into_iter().zip(statuses).filter_map(|((node, member), status)| {
        let status = status?;
        let (last, is_in_sync) = (status.last?, in_sync.contains(&node));
        let stays = target.iter().any(|replica| replica.node() == node);
        let log = (with_uncommitted || !is_in_sync).then_some((last.term, last.index));
        let rank = (is_in_sync && !with_uncommitted, log, stays, node == shared.node_id(), !status.is_leader);
        Some((rank, node, member))
    });
    ranked.max().map(|(_, node, member)| (node, member))
}

async fn checkpoint(shared: &Shared, parts: &mut [Part], with_uncommitted: bool) -> io::Result<()> {
    let (system, data) = parts.split_first_mut().expect("a backup has the system group");
    if with_uncommitted {
        try_join_all(data.iter_mut().map(|part| part.checkpoint(0))).await?;
        return system.checkpoint(0).await;
    }
    let until = TimestampMs(shared.clock.now().0 + PAUSE_LIMIT.as_millis() as i64);
    let pause = Pause { shared, groups: data.iter().map(|part| part.group).collect(), until };
    let checkpoints = async {
        let indexes = pause.begin().await?;
        try_join_all(data.iter_mut().zip(indexes).map(|(part, index)| part.checkpoint(index.0 + 1))).await
    };
    let checkpoints = timeout(PAUSE_LIMIT, checkpoints).await.unwrap_or_else(|_| Err(Pause::ended_early()));
    let resumed = pause.end().await;
    checkpoints.and(resumed)?;
    let last = shared.leader_last(BrokerGroupId::SYSTEM).await;
    system.checkpoint(last.map_or(0, |(_, index)| index.0 + 1)).await
}

/// The replica that provides a broker group. Its cleaner pauses until this is dropped.
struct Part {
    group: BrokerGroupId,
    node: NodeId,
    /// The size of its state and its live batches.
    bytes: u64,
    steps: mpsc::UnboundedSender<BackupStep>,
    chunks: Chunks,
}

fn failed(group: BrokerGroupId, node: NodeId) -> impl Fn(Status) -> io::Error {
    move |status| io::Error::other(format!("broker group {group} from node {node}: {}", status.message()))
}

impl Part {
    async fn prepare(
        shared: &Shared,
        group: BrokerGroupId,
        node: NodeId,
        member: &Member,
        with_uncommitted: bool,
    ) -> io::Result<Self> {
        let (steps, later) = mpsc::unbounded_channel();
        let later = UnboundedReceiverStream::new(later);
        let chunks = if node == shared.node_id() {
            source::serve(
                shared.group(group).ok_or_else(|| no_replica(group))?,
                with_uncommitted,
                later.map(Ok).boxed(),
            )
        } else {
            let first = BackupStep { group: group.0, with_uncommitted, applied_next: 0 };
            let mut request = Request::new(futures_util::stream::iter([first]).chain(later));
            shared.identity.sign(&mut request, node, &member.incarnation);
            // The copy must not delay the votes on the shared connection.
            let mut client = shared.dialer.open(shared.dialer.address(node, member));
            client.back_up(request).await.map_err(failed(group, node))?.into_inner().boxed()
        };
        let mut part = Self { group, node, bytes: 0, steps, chunks };
        part.bytes = part.end_step().await?.bytes;
        Ok(part)
    }

    fn begin_step(&self, applied_next: u64) {
        // If the source has failed, its stream has the cause.
        let _ = self.steps.send(BackupStep { applied_next, ..BackupStep::default() });
    }

    async fn end_step(&mut self) -> io::Result<BackupProgress> {
        let failed = failed(self.group, self.node);
        match self.chunks.try_next().await.map_err(&failed)?.and_then(|chunk| chunk.kind) {
            Some(Kind::Backup(progress)) => Ok(progress),
            _ => Err(failed(Status::data_loss("the stream ended prematurely; retry"))),
        }
    }

    /// Takes the checkpoint, once the replica has applied the entries below `applied_next`.
    async fn checkpoint(&mut self, applied_next: u64) -> io::Result<()> {
        self.begin_step(applied_next);
        self.end_step().await.map(drop)
    }

    /// Copies the checkpoint and its batches, and adds them to the manifest. Returns the group's line of the report.
    async fn copy(mut self, shared: &Shared, dir: &Path, manifest: &mut Manifest) -> io::Result<String> {
        let (group, node) = (self.group, self.node);
        let [state_dir, packs_dir] = ["state", PACKS].map(|name| dir.join("groups").join(group.to_string()).join(name));
        for dir in [&state_dir, &packs_dir] {
            files::create_dir_all(dir).map_err(named(dir))?;
        }
        self.begin_step(0);
        // Producers and other processes use space meanwhile.
        let chunks = self.chunks.by_ref().map(|chunk| -> Result<_, Status> {
            let chunk = chunk?;
            check_room(dir, snapshot::batch_bytes(&chunk) as u64, room_bytes(shared, dir)?)?;
            Ok(chunk)
        });
        let (entries, target) = (LogIndex(0)..LogIndex(u64::MAX), PackTarget::Dir(packs_dir.clone()));
        snapshot::receive_files(chunks, &state_dir, entries, target, None).await.map_err(failed(group, node))?;
        let BackupProgress { last, broker_groups, remarks, .. } = self.end_step().await?;
        let (last, packs) = (last.unwrap_or_default(), fs::read_dir(&packs_dir)?.count() as u64);
        manifest.broker_groups = manifest.broker_groups.max(broker_groups);
        manifest.groups.push(GroupManifest { broker_group: group.0, term: last.term, index: last.index, packs });
        let (index, bytes) = (last.index, files::dir_bytes(&packs_dir)?);
        Ok(format!(
            "broker group {group}: up to log index {index}, {bytes} bytes of records, from node {node}{remarks}"
        ))
    }
}

/// A pause of the Kafka transaction coordinators (ADR 0031). Checkpoints that are taken during it agree on every
/// transaction: its coordinator knows all participants, and they have all records of a decided one.
struct Pause<'a> {
    shared: &'a Shared,
    groups: Vec<BrokerGroupId>,
    until: TimestampMs,
}

impl Pause<'_> {
    /// Returns an index per group. It follows everything that was committed before the last coordinator paused.
    async fn begin(&self) -> io::Result<Vec<LogIndex>> {
        let until = self.until;
        self.propose(TransactionCommand::Pause { until }).await?;
        // One coordinator may have decided a transaction whose records follow another group's first command.
        Ok(self.propose(TransactionCommand::Pause { until }).await?.0)
    }

    /// Fails if a coordinator has not been paused all the time.
    async fn end(self) -> io::Result<()> {
        let (_, responses) = self.propose(TransactionCommand::Resume { until: self.until }).await?;
        if responses.contains(&Response::Unchanged) { Err(Self::ended_early()) } else { Ok(()) }
    }

    fn ended_early() -> io::Error {
        io::Error::other(format!(
            "the pause of Kafka transactions ended early: another backup started, the checkpoints took over {} s, or the nodes' clocks differ; retry",
            PAUSE_LIMIT.as_secs()
        ))
    }

    /// Commits a command in all groups.
    async fn propose(&self, command: TransactionCommand) -> io::Result<(Vec<LogIndex>, Vec<Response>)> {
        let (body, deadline) = (Command::Transactions(command).encode(), Instant::now() + PROPOSE_LIMIT);
        let propose = async |group: BrokerGroupId| {
            let proposed = self.shared.propose(group, body.clone(), FlushPolicy::Now, deadline).await;
            proposed.map(|(index, response)| (index, response.0)).map_err(|error| {
                io::Error::other(format!(
                    "broker group {group}: {error}; retry, or use --with-uncommitted if the group cannot commit"
                ))
            })
        };
        join_all(self.groups.iter().map(|group| propose(*group))).await.into_iter().collect()
    }
}

/// The bytes that a backup may still write to `dir`. On the data directory's disk, it must not make the node read-only.
fn room_bytes(shared: &Shared, dir: &Path) -> io::Result<u64> {
    if fs::metadata(dir)?.dev() == fs::metadata(&shared.options.data_dir)?.dev() {
        return Ok(shared.disk_monitor.free_bytes_now()?.saturating_sub(shared.options.disk_free_bytes_min));
    }
    Ok(RealDisk.usage(dir)?.free_bytes)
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
