//! Snapshot transfer: the live batches of the entries that the receiver lacks, then the files of a state checkpoint.
//!
//! The batches go into packs of the receiver's log. Files, packs and directories are durable before openraft installs the snapshot.
//! The receiver keeps each complete pack, because it holds only committed batches. The next transfer, from any leader, omits its entries.
//! It also keeps complete files of the state: see `kept_files`.
//!
//! The sender's *current* state selects the batches, so its cleaner need not pause. The checkpoint may point to batches that have died
//! since. The receiver never serves those: a leader first applies everything that is committed.
//!
//! A failed sender closes the stream just like a successful one. An end marker therefore follows the data, and a snapshot without it is
//! not installed. A live batch that no replica provides fails the transfer, so that a hole does not spread.

use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use duolog_commit_log::{CommitLog, PackWriter, SegmentRole};
use duolog_node::disk_space::DiskMonitor;
use duolog_node::identity::Identity;
use duolog_node::{blocking, files};
use duolog_scheduler::Work;
use duolog_types::LogIndex;
use duolog_types::topology::ReplicaId;
use futures_util::{Stream, TryStreamExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::storage::copy::{BatchSources, LiveBatches, finish_pack, page_bytes, write_page};
use crate::storage::kept_files::KeptFiles;
use crate::storage::pinned_files;
use crate::storage::state_dir::StateFiles;
use crate::storage::transfers::Pacer;
use crate::transport::codec::proto::snapshot_chunk::Kind;
use crate::transport::codec::{self, proto};
use crate::types::type_config::{RaftVote, SnapshotMeta, TypeConfig};
use crate::types::watermarks::Mark;

/// Bytes of one chunk of a file.
const CHUNK_BYTES: usize = 1 << 20;
/// A transfer fails if its receiver takes no chunk, or does not respond, for this long.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// The receiver gets a further second to install this much state, because it also deletes its old one.
const INSTALL_BYTES_PER_SECOND: u64 = 128 << 20;
/// The longest pause after a snapshot did not fit the receiver's disk.
const NO_ROOM_BACKOFF_MAX: Duration = Duration::from_secs(10);

pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotHandle>;

/// The snapshot data that openraft holds.
#[derive(Debug)]
pub enum SnapshotHandle {
    /// This replica's durable state. Files are created only when it is sent.
    Own,
    /// A received checkpoint. Its directory is deleted on drop, unless it was moved.
    Received(Scratch),
}

/// The log position and membership of a checkpoint.
pub struct SnapshotPoint {
    pub(crate) last: Mark,
    pub(crate) membership: Bytes,
}

/// The source of outgoing snapshots.
pub trait SnapshotSource: Send + Sync {
    /// Writes a checkpoint into a new directory. It covers `committed`, even if this replica has not seen that commit.
    fn materialize(&self, dir: &Path, committed: Option<Mark>) -> io::Result<SnapshotPoint>;
    /// The current state.
    fn files(&self) -> Arc<dyn StateFiles>;
    /// The replica's log.
    fn log(&self) -> CommitLog;
    /// Directory for temporary files.
    fn scratch_dir(&self) -> PathBuf;
}

/// An outgoing snapshot for one member.
pub struct Transfer {
    /// The connection to the receiver.
    pub client: proto::cluster_client::ClusterClient<tonic::transport::Channel>,
    /// The broker group.
    pub group: u32,
    /// The leader's vote.
    pub vote: RaftVote,
    /// What the request says about this node.
    pub identity: Arc<Identity>,
    /// The receiving replica.
    pub target: ReplicaId,
    /// Its data directory.
    pub target_incarnation: String,
    /// Makes the copy of the state.
    pub source: Arc<dyn SnapshotSource>,
    /// Where the live batches are read.
    pub sources: BatchSources,
    /// The sender's disk.
    pub disk_monitor: Arc<DiskMonitor>,
    /// `None` sends at full speed.
    pub pacer: Option<Pacer>,
}

/// A directory that is deleted on drop.
#[derive(Debug)]
pub struct Scratch(pub PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "failed to remove a temporary directory");
        }
    }
}

/// Sends a snapshot and waits until it is installed. Returns the receiver's vote.
pub async fn send(transfer: Transfer) -> io::Result<RaftVote> {
    let Transfer {
        mut client,
        group,
        vote,
        identity,
        target,
        target_incarnation,
        source,
        sources,
        disk_monitor,
        pacer,
    } = transfer;
    let message = |status: Status| io::Error::other(status.message().to_owned());
    let mut request = Request::new(proto::SnapshotOffer { group, replica: target.0 });
    identity.sign(&mut request, target.node(), &target_incarnation);
    let needs = timeout(STALL_LIMIT, client.offer_snapshot(request)).await.map_err(|_| stalled())?;
    let proto::SnapshotNeeds { applied_next, entries, room_bytes, kept } = needs.map_err(message)?.into_inner();
    let entries: Vec<_> = entries.iter().map(|range| LogIndex(range.first)..LogIndex(range.end)).collect();

    let prepared = prepare(source.clone(), &sources, &entries, None, room_bytes, kept).await;
    let Prepared { scratch, point, state_bytes, kept } = prepared?;
    tracing::info!(broker_group = group, to = %target.node(), log_index = point.last.index, "sending a snapshot");

    let (sender, receiver) = mpsc::channel(4);
    // A request stream cannot carry an error, so it just ends.
    let mut request = Request::new(tokio_stream::StreamExt::map_while(ReceiverStream::new(receiver), Result::ok));
    identity.sign(&mut request, target.node(), &target_incarnation);
    let header = proto::SnapshotHeader { replica: target.0, ..header(group, &vote, point, applied_next, kept) };
    let feed = Feed { sender, pacer };
    let live = LiveBatches::new(source.files(), sources, Work::Transfer);
    let install_time = Duration::from_secs(state_bytes / INSTALL_BYTES_PER_SECOND);
    let failure = async move {
        let fed = tokio::select! {
            biased;
            fed = feed.snapshot(header, &entries, &scratch.0, &live) => fed,
            exceeded = pinned_files::enforce_limit(&scratch.0, || disk_monitor.writable_bytes()) => exceeded,
        };
        drop((feed, scratch));
        match fed {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return error,
            // The response follows. If the receiver aborted the transfer, it has the cause.
            Ok(()) | Err(_) => tokio::time::sleep(STALL_LIMIT + install_time).await,
        }
        stalled()
    };
    tokio::select! {
        biased;
        error = failure => Err(error),
        reply = client.install_snapshot(request) => {
            codec::vote_from_wire(reply.map_err(message)?.into_inner().vote.as_ref()).map_err(message)
        }
    }
}

fn stalled() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the receiver made no progress for {} s", STALL_LIMIT.as_secs()))
}

/// The entries from `applied_next` on that no pack of an earlier transfer covers, ascending.
pub fn needed_entries(log: &CommitLog, applied_next: u64) -> Vec<proto::PackRange> {
    let mut needed = Vec::new();
    let mut first = applied_next;
    for pack in log.segments().into_iter().filter(|file| file.role == SegmentRole::Pack) {
        if first < pack.range.start.0 {
            needed.push(proto::PackRange { first, end: pack.range.start.0 });
        }
        first = first.max(pack.range.end.0);
    }
    needed.push(proto::PackRange { first, end: u64::MAX });
    needed
}

/// A checkpoint that is ready to be sent.
struct Prepared {
    scratch: Scratch,
    point: SnapshotPoint,
    state_bytes: u64,
    /// The receiver's files that match one of the checkpoint in name and size.
    kept: Vec<proto::KeptFile>,
}

/// Writes the checkpoint of a snapshot, if the receiver has room for it and for the live batches of `entries`.
async fn prepare(
    source: Arc<dyn SnapshotSource>,
    sources: &BatchSources,
    entries: &[Range<LogIndex>],
    committed: Option<Mark>,
    room_bytes: u64,
    mut kept: Vec<proto::KeptFile>,
) -> io::Result<Prepared> {
    // Each kept file is either used or deleted.
    let room_bytes = kept.iter().map(|file| file.size_bytes).fold(room_bytes, u64::saturating_add);
    let started = tokio::time::Instant::now();
    let live = LiveBatches::new(source.files(), sources.clone(), Work::Transfer);
    let batch_bytes = live.copy_bytes(entries, room_bytes).await?;
    if batch_bytes < room_bytes {
        let (scratch, point) = materialize(source, committed).await?;
        let state_bytes = files::dir_bytes(&scratch.0)?;
        if batch_bytes + state_bytes <= room_bytes {
            kept.retain(|file| check_name(&file.name).is_ok());
            kept.retain(|file| scratch.0.join(&file.name).metadata().is_ok_and(|own| own.len() == file.size_bytes));
            return Ok(Prepared { scratch, point, state_bytes, kept });
        }
    }
    // The caller retries at once, and this check must not keep the node busy.
    tokio::time::sleep((started.elapsed() * 20).min(NO_ROOM_BACKOFF_MAX)).await;
    Err(io::Error::new(io::ErrorKind::StorageFull, "the receiver's disk has too little free space for the snapshot"))
}

/// The size of the batches in a chunk.
pub fn batch_bytes(chunk: &proto::SnapshotChunk) -> usize {
    let Some(Kind::Batches(page)) = &chunk.kind else { return 0 };
    page.batches.iter().map(|batch| batch.data.len()).sum()
}

/// Writes a checkpoint into a temporary directory.
async fn materialize(source: Arc<dyn SnapshotSource>, committed: Option<Mark>) -> io::Result<(Scratch, SnapshotPoint)> {
    let scratch = Scratch(source.scratch_dir().join(format!("outgoing-{}", uuid::Uuid::new_v4())));
    // The caller may be cancelled during the write, so the closure owns the directory.
    let write = move || {
        if let Some(parent) = scratch.0.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let point = source.materialize(&scratch.0, committed)?;
        Ok((scratch, point))
    };
    blocking(write).await
}

/// Streams the state to a replica whose own state is corrupt. An interrupted stream ends with an error.
pub async fn serve(
    source: Arc<dyn SnapshotSource>,
    sources: BatchSources,
    vote: RaftVote,
    request: proto::FetchStateRequest,
) -> io::Result<mpsc::Receiver<Result<proto::SnapshotChunk, Status>>> {
    let proto::FetchStateRequest { group, entries_from, committed, room_bytes, kept } = request;
    let committed = committed.map(|id| Mark { term: id.term, index: id.index });
    let entries = [LogIndex(entries_from)..LogIndex(u64::MAX)];
    let Prepared { scratch, point, kept, .. } =
        prepare(source.clone(), &sources, &entries, committed, room_bytes, kept).await?;
    let (sender, receiver) = mpsc::channel(4);
    let live = LiveBatches::new(source.files(), sources, Work::Transfer);
    let header = header(group, &vote, point, entries_from, kept);
    tokio::spawn(async move {
        let fed = Feed { sender: sender.clone(), pacer: None }.snapshot(header, &entries, &scratch.0, &live).await;
        drop((scratch, live));
        if let Err(error) = fed {
            tracing::warn!(broker_group = group, %error, "failed to send the state to another node");
            // The receiver may have closed the stream.
            let _ = sender.send(Err(Status::unavailable(error.to_string()))).await;
        }
    });
    Ok(receiver)
}

fn header(
    group: u32,
    vote: &RaftVote,
    point: SnapshotPoint,
    first_index: u64,
    kept: Vec<proto::KeptFile>,
) -> proto::SnapshotHeader {
    let SnapshotPoint { last, membership } = point;
    let last = Some(proto::LogId { term: last.term, index: last.index });
    proto::SnapshotHeader {
        group,
        vote: Some(codec::vote_to_wire(vote)),
        last,
        membership,
        first_index,
        replica: 0,
        kept,
    }
}

/// The sending end of a snapshot. [`io::ErrorKind::BrokenPipe`] means that the receiver aborted.
struct Feed {
    sender: mpsc::Sender<Result<proto::SnapshotChunk, Status>>,
    pacer: Option<Pacer>,
}

impl Feed {
    async fn put(&self, kind: Kind) -> io::Result<()> {
        let sent = timeout(STALL_LIMIT, self.sender.send(Ok(proto::SnapshotChunk { kind: Some(kind) }))).await;
        let aborted = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver aborted the transfer");
        sent.map_err(|_| stalled())?.map_err(aborted)
    }

    async fn snapshot(
        &self,
        header: proto::SnapshotHeader,
        entries: &[Range<LogIndex>],
        dir: &Path,
        live: &LiveBatches,
    ) -> io::Result<()> {
        let Range { start, end } = entries_of(&header);
        let kept = header.kept.clone();
        self.put(Kind::Header(header)).await?;
        for range in entries {
            self.packs(live, range.start..range.end.min(end)).await?;
        }
        // The receiver would fork at that split, without the child's batches.
        let state = live.state.clone();
        if blocking(move || state.last_split()).await?.is_some_and(|(_, index)| index >= end) {
            return Err(io::Error::other("the broker group has split since the checkpoint; a new one follows"));
        }
        self.finish(dir, start.0, &kept).await
    }

    /// Sends the live batches of `entries`.
    async fn packs(&self, live: &LiveBatches, entries: Range<LogIndex>) -> io::Result<()> {
        for mut rest in live.split_by_files(entries) {
            while let Some((range, _)) = live.next_pack(rest.clone()).await? {
                rest.start = range.end;
                self.put(Kind::Pack(proto::PackRange { first: range.start.0, end: range.end.0 })).await?;
                let mut reader = live.read(range);
                while let Some(page) = reader.next().await? {
                    if let Some(pacer) = &self.pacer {
                        let parts = page.iter().map(|(location, data)| (location.index.0, data.len())).collect();
                        pacer.wait(parts).await;
                    }
                    self.put(Kind::Batches(codec::batches_to_wire(page))).await?;
                }
            }
        }
        Ok(())
    }

    /// Sends the files of a checkpoint, and the end marker. The files are throttled like the entry at `first_index`.
    async fn finish(&self, dir: &Path, first_index: u64, kept: &[proto::KeptFile]) -> io::Result<()> {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry
                .file_name()
                .into_string()
                .map_err(|name| io::Error::other(format!("invalid file name {name:?}")))?;
            if let Some(file) = find_kept(kept, &name, &entry.path()).await? {
                self.put(Kind::Kept(file)).await?;
                continue;
            }
            let file = Arc::new(File::open(entry.path())?);
            let mut last = false;
            while !last {
                let data = read_chunk(file.clone()).await?;
                last = data.len() < CHUNK_BYTES;
                if let Some(pacer) = &self.pacer {
                    pacer.wait(vec![(first_index, data.len())]).await;
                }
                self.put(Kind::File(proto::FileChunk { name: name.clone(), data: data.into(), last })).await?;
            }
        }
        self.put(Kind::End(proto::SnapshotEnd {})).await
    }
}

/// The next bytes of a file. Only the last chunk is shorter than [`CHUNK_BYTES`].
async fn read_chunk(file: Arc<File>) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(CHUNK_BYTES);
    blocking(move || file.take(CHUNK_BYTES as u64).read_to_end(&mut data).map(|_| data)).await
}

/// The receiver's copy of the file at `path`. Replicas use the same names for different files, so the checksum decides.
async fn find_kept(kept: &[proto::KeptFile], name: &str, path: &Path) -> io::Result<Option<proto::KeptFile>> {
    if kept.iter().all(|file| file.name != name) {
        return Ok(None);
    }
    let file = Arc::new(File::open(path)?);
    let mut own = proto::KeptFile { name: name.to_owned(), size_bytes: 0, crc: 0 };
    loop {
        let data = read_chunk(file.clone()).await?;
        extend(&mut own, &data);
        if data.len() < CHUNK_BYTES {
            return Ok(kept.contains(&own).then_some(own));
        }
    }
}

/// Adds the next bytes of a file to its size and checksum.
fn extend(file: &mut proto::KeptFile, data: &[u8]) {
    let mut hasher = crc32fast::Hasher::new_with_initial(file.crc);
    hasher.update(data);
    file.crc = hasher.finalize();
    file.size_bytes += data.len() as u64;
}

/// The entries whose live batches a snapshot has.
fn entries_of(header: &proto::SnapshotHeader) -> Range<LogIndex> {
    LogIndex(header.first_index)..LogIndex(header.last.map_or(0, |last| last.index + 1))
}

/// A received snapshot that is durable and ready to install.
pub struct Arrived {
    /// The sender's vote.
    pub vote: RaftVote,
    /// Its last entry and its membership.
    pub meta: SnapshotMeta,
    /// The directory with its state.
    pub dir: PathBuf,
}

/// Reads a snapshot's header, which names the group.
pub async fn receive_header(stream: &mut Streaming<proto::SnapshotChunk>) -> Result<proto::SnapshotHeader, Status> {
    match stream.message().await?.and_then(|chunk| chunk.kind) {
        Some(Kind::Header(header)) => Ok(header),
        _ => Err(Status::invalid_argument("snapshot does not start with a header")),
    }
}

/// Rejects a snapshot that starts after `applied_next`. The receiver has restarted since it reported its position, and installing the
/// snapshot would truncate the entries in between.
pub fn check_first_index(header: &proto::SnapshotHeader, applied_next: u64) -> Result<(), Status> {
    if header.first_index <= applied_next {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the snapshot has entries from log index {}, but this node needs them from {applied_next}",
        header.first_index
    )))
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("failed to store the received files: {error}"))
}

/// Receives a snapshot after its header. See [`receive_files`]; after an error, only complete packs and files are kept.
pub async fn receive(
    header: proto::SnapshotHeader,
    stream: impl Stream<Item = Result<proto::SnapshotChunk, Status>> + Unpin,
    scratch_dir: &Path,
    log: &CommitLog,
    staged_bytes: Option<&AtomicU64>,
) -> Result<Arrived, Status> {
    let dir = scratch_dir.join(format!("incoming-{}", uuid::Uuid::new_v4()));
    std::fs::create_dir_all(&dir).map_err(internal)?;
    let scratch = Scratch(dir);
    let last = header.last.ok_or_else(|| Status::invalid_argument("snapshot header has no last log id"))?;
    let kept = KeptFiles::new(scratch_dir);
    let earlier = kept.clone();
    let wanted = header.kept.clone();
    blocking(move || earlier.retain(&wanted)).await.map_err(internal)?;
    receive_files(stream, &scratch.0, &kept, entries_of(&header), log.clone(), staged_bytes).await?;
    blocking(move || kept.retain(&[])).await.map_err(internal)?;
    let last_membership = codec::stored_membership_from_bytes(&header.membership).map_err(Status::invalid_argument)?;
    let arrived = Arrived {
        vote: codec::vote_from_wire(header.vote.as_ref())?,
        meta: SnapshotMeta { last_log_id: Some(codec::log_id_from_wire(&last)), last_membership },
        dir: scratch.0.clone(),
    };
    // The installation now owns the directory.
    std::mem::forget(scratch);
    Ok(arrived)
}

/// Receives packs of `entries` and the files of a state, up to the end marker, and makes them durable. `staged_bytes` follows the
/// size of the incomplete pack.
///
/// # Errors
/// The end marker is missing, a pack or batch is out of order, or the disk fails.
async fn receive_files(
    mut stream: impl Stream<Item = Result<proto::SnapshotChunk, Status>> + Unpin,
    state_dir: &Path,
    kept: &KeptFiles,
    entries: Range<LogIndex>,
    log: CommitLog,
    staged_bytes: Option<&AtomicU64>,
) -> Result<(), Status> {
    let mut open = None;
    let unused = AtomicU64::new(0);
    let mut packs = Packs { log, rest: entries, writer: None, staged_bytes: staged_bytes.unwrap_or(&unused) };
    loop {
        let Some(chunk) = stream.try_next().await? else {
            return Err(Status::data_loss("the snapshot stream ended prematurely"));
        };
        match chunk.kind {
            Some(Kind::Pack(range)) => {
                packs.begin(LogIndex(range.first)..LogIndex(range.end)).await.map_err(internal)?;
            }
            Some(Kind::Batches(batches)) => packs.append(batches).await.map_err(internal)?,
            Some(Kind::File(chunk)) => {
                packs.complete_pack().await.map_err(internal)?;
                if let Some((complete, file)) = write_chunk(state_dir, &mut open, &chunk).map_err(internal)? {
                    blocking(move || file.sync_all()).await.map_err(internal)?;
                    kept.add(&complete, state_dir);
                }
            }
            Some(Kind::Kept(file)) => {
                packs.complete_pack().await.map_err(internal)?;
                check_name(&file.name).and_then(|()| kept.link(&file, state_dir)).map_err(internal)?;
            }
            Some(Kind::End(_)) => break,
            Some(Kind::Header(_)) | None => {
                return Err(Status::invalid_argument("unexpected chunk in snapshot stream"));
            }
        }
    }
    if let Some((proto::KeptFile { name, .. }, _)) = open {
        return Err(Status::data_loss(format!("the snapshot ended within file {name}")));
    }
    packs.complete_pack().await.map_err(internal)?;
    files::sync_dir(state_dir).map_err(internal)
}

/// Writes received batches into packs. A pack is complete when something other than batches follows.
struct Packs<'a> {
    log: CommitLog,
    /// The entries that later packs may cover.
    rest: Range<LogIndex>,
    writer: Option<PackWriter>,
    staged_bytes: &'a AtomicU64,
}

impl Drop for Packs<'_> {
    fn drop(&mut self) {
        self.staged_bytes.store(0, Ordering::Relaxed);
    }
}

impl Packs<'_> {
    async fn begin(&mut self, range: Range<LogIndex>) -> io::Result<()> {
        if range.start < self.rest.start || range.end > self.rest.end {
            return Err(io::Error::other(format!(
                "the pack of entries {} to {} is out of order",
                range.start, range.end
            )));
        }
        self.complete_pack().await?;
        self.rest.start = range.end;
        self.writer = Some(self.log.pack_writer(range));
        Ok(())
    }

    async fn append(&mut self, batches: proto::Batches) -> io::Result<()> {
        let writer = self.writer.take().ok_or_else(|| io::Error::other("batches precede the first pack"))?;
        let page = codec::batches_from_wire(batches).map_err(|status| io::Error::other(status.message()))?;
        self.staged_bytes.fetch_add(page_bytes(&page), Ordering::Relaxed);
        self.writer = Some(write_page(writer, page).await?);
        Ok(())
    }

    async fn complete_pack(&mut self) -> io::Result<()> {
        let Some(writer) = self.writer.take() else { return Ok(()) };
        let Some(pack) = finish_pack(writer).await? else { return Ok(()) };
        let log = self.log.clone();
        blocking(move || log.add_packs(&[pack]).map_err(io::Error::other)).await?;
        self.staged_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }
}

/// Rejects a name that leads out of its directory.
fn check_name(name: &str) -> io::Result<()> {
    if name.is_empty() || name.contains(['/', '\\']) || name == "." || name == ".." {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("invalid file name {name:?} in a snapshot")));
    }
    Ok(())
}

/// A file that is being received, with its size and checksum so far.
type OpenFile = (proto::KeptFile, File);

/// Writes a chunk. After the last chunk, returns the file, which the caller must sync.
fn write_chunk(dir: &Path, open: &mut Option<OpenFile>, chunk: &proto::FileChunk) -> io::Result<Option<OpenFile>> {
    check_name(&chunk.name)?;
    let (written, file) = match open {
        Some(pair) => pair,
        None => {
            let empty = proto::KeptFile { name: chunk.name.clone(), size_bytes: 0, crc: 0 };
            open.insert((empty, File::create_new(dir.join(&chunk.name))?))
        }
    };
    if written.name != chunk.name {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("file {} is incomplete", written.name)));
    }
    file.write_all(&chunk.data)?;
    extend(written, &chunk.data);
    Ok(if chunk.last { open.take() } else { None })
}

/// Removes the leftovers of interrupted transfers, except the kept files. Called before Raft starts.
pub(crate) fn clean_scratch(scratch_dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(scratch_dir)?;
    let kept = KeptFiles::new(scratch_dir);
    for entry in std::fs::read_dir(scratch_dir)? {
        let path = entry?.path();
        if path == kept.dir {
            continue;
        }
        let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use duolog_commit_log::{LogOptions, SimDisk};
    use duolog_types::{BatchLocation, TopicId, TopicPartition};

    use super::*;
    use crate::storage::kept_files::KEPT_BYTES_MIN;
    use crate::storage::log_store::ProgressObserver;
    use crate::types::type_config::StoredMembership;

    fn file(last: bool) -> Kind {
        Kind::File(proto::FileChunk { name: "state.json".to_owned(), data: Bytes::from_static(b"{}"), last })
    }

    fn pack(first: u64, end: u64) -> Kind {
        Kind::Pack(proto::PackRange { first, end })
    }

    fn location(index: u64) -> BatchLocation {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        BatchLocation { partition, index: LogIndex(index), start: 0, size_bytes: 6 }
    }

    fn batch(index: u64) -> Kind {
        let batch = proto::Batch { location: Some(codec::location_to_wire(&location(index))), data: "record".into() };
        Kind::Batches(proto::Batches { batches: vec![batch] })
    }

    fn end() -> Kind {
        Kind::End(proto::SnapshotEnd {})
    }

    fn open_log(disk: &SimDisk) -> CommitLog {
        let (observer, _) = ProgressObserver::new();
        CommitLog::open(Arc::new(disk.process()), Path::new("/log"), LogOptions::default(), observer).unwrap().0
    }

    fn header_with(kept: Vec<proto::KeptFile>) -> proto::SnapshotHeader {
        proto::SnapshotHeader {
            group: 0,
            vote: Some(proto::Vote { term: 3, node_id: 1, committed: true }),
            last: Some(proto::LogId { term: 3, index: 7 }),
            membership: codec::stored_membership_to_bytes(&StoredMembership::default()),
            first_index: 4,
            replica: 0,
            kept,
        }
    }

    /// Receives a snapshot of the entries 4 to 7. Also returns the number of readable batches, and of files that it left behind,
    /// and the entries that the next transfer needs.
    async fn received(chunks: Vec<Kind>) -> (Result<(), Status>, usize, usize, Vec<u64>) {
        let dir = tempfile::tempdir().unwrap();
        let disk = SimDisk::new();
        let log = open_log(&disk);
        let header = header_with(Vec::new());
        let files_before = disk.paths().len();
        let chunks = chunks.into_iter().map(|kind| Ok(proto::SnapshotChunk { kind: Some(kind) }));
        let arrived = receive(header, futures_util::stream::iter(chunks), dir.path(), &log, None).await;
        let readable =
            log.read_batches(&[4, 5, 6, 7].map(location)).iter().filter(|read| matches!(read, Ok(Some(_)))).count();
        (
            arrived.map(drop),
            readable,
            std::fs::read_dir(dir.path()).unwrap().count() + disk.paths().len() - files_before,
            needed_entries(&log, 4).iter().flat_map(|range| range.first..range.end.min(8)).collect(),
        )
    }

    #[tokio::test]
    async fn an_interrupted_transfer_keeps_only_complete_packs() {
        let chunks = [pack(5, 6), batch(5), pack(6, 8), batch(6), batch(7), file(true)];
        for (count, kept) in [(2, (0, 0, vec![4, 5, 6, 7])), (5, (1, 1, vec![4, 6, 7])), (6, (3, 2, vec![4]))] {
            let (arrived, readable, left, needed) = received(chunks[..count].to_vec()).await;
            assert!(arrived.unwrap_err().message().contains("ended prematurely"));
            assert_eq!((readable, left, needed), kept, "{count} chunks");
        }
    }

    fn content(byte: u8) -> Vec<u8> {
        vec![byte; KEPT_BYTES_MIN as usize + 1]
    }

    /// The chunks of a checkpoint whose files are filled with these bytes.
    async fn sent(files: &[(&str, u8)], kept: &[proto::KeptFile]) -> Vec<proto::SnapshotChunk> {
        let dir = tempfile::tempdir().unwrap();
        for (name, byte) in files {
            std::fs::write(dir.path().join(name), content(*byte)).unwrap();
        }
        let (sender, receiver) = mpsc::channel(16);
        Feed { sender, pacer: None }.finish(dir.path(), 0, kept).await.unwrap();
        ReceiverStream::new(receiver).try_collect().await.unwrap()
    }

    #[tokio::test]
    async fn unchanged_state_files_are_not_sent_again_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let disk = SimDisk::new();
        let log = open_log(&disk);
        let kept = KeptFiles::new(dir.path());
        let stream =
            |chunks: Vec<proto::SnapshotChunk>| futures_util::stream::iter(chunks.into_iter().map(Ok::<_, Status>));
        let mut chunks = sent(&[("changed", 1), ("same", 2), ("stale", 3)], &[]).await;
        chunks.pop();
        chunks.push(sent(&[("torn", 4)], &[]).await.remove(0));
        assert!(receive(header_with(Vec::new()), stream(chunks), dir.path(), &log, None).await.is_err());
        clean_scratch(dir.path()).unwrap();
        let mut wanted = kept.list();
        assert_eq!(wanted.iter().map(|file| file.name.as_str()).collect::<Vec<_>>(), ["changed", "same", "stale"]);

        wanted.pop();
        assert!(receive(header_with(wanted.clone()), stream(Vec::new()), dir.path(), &log, None).await.is_err());
        assert_eq!(kept.list(), wanted);

        let files = [("changed", 5), ("same", 2), ("torn", 4)];
        let chunks = sent(&files, &wanted).await;
        assert!(!chunks.iter().any(|chunk| matches!(&chunk.kind, Some(Kind::File(file)) if file.name == "same")));
        let arrived = receive(header_with(wanted), stream(chunks), dir.path(), &log, None).await.unwrap();
        for (name, byte) in files {
            assert!(std::fs::read(arrived.dir.join(name)).unwrap() == content(byte), "{name}");
        }
        assert!(kept.list().is_empty());
    }

    #[tokio::test]
    async fn incomplete_snapshot_is_rejected() {
        let complete = [pack(4, 6), batch(5), pack(6, 8), batch(6), batch(7), file(true), end()];
        assert!(matches!(received(complete.to_vec()).await, (Ok(()), 3, 3, _)));
        assert!(matches!(received(vec![file(true), end()]).await, (Ok(()), 0, 1, _)), "no batch is live");
        for (chunks, reason) in [
            (complete[..2].to_vec(), "ended prematurely"),
            (vec![], "ended prematurely"),
            (vec![file(false), end()], "within file"),
            (vec![file(true), batch(5), end()], "precede the first pack"),
            (vec![file(true), pack(3, 6), end()], "out of order"),
            (vec![file(true), pack(4, 9), end()], "out of order"),
            (vec![file(true), pack(4, 7), batch(5), pack(6, 8), end()], "out of order"),
            (vec![file(true), pack(4, 6), batch(6), end()], "out of order"),
            (vec![file(true), pack(4, 8), batch(6), batch(5), end()], "out of order"),
        ] {
            let case = format!("{chunks:?}");
            let (arrived, readable, left, _) = received(chunks).await;
            let rejected = arrived.unwrap_err();
            assert!(rejected.message().contains(reason), "{case}: {rejected:?}");
            assert_eq!((readable, left), (0, 0), "{case}");
        }
    }
}
