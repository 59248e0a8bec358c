//! A replica's [`ReplicatedState`] and its directory.
//!
//! Invariant: switching to another state is one atomic rename of `CURRENT`.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use bytes::Bytes;
use duolog_commit_log::{CommitLog, LogEntry};
use duolog_node::{blocking, files};
use duolog_state::reader::{self, Cursors, Deletions, LiveBatch, LiveQuery, StoredBatch};
use duolog_state::{AppliedEntry, EntryKind, RecentBatch, TableReader};
use duolog_types::bucket::{BucketState, ObjectRef};
use duolog_types::split::SplitIntent;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FeatureLevel, LogIndex, Term, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::storage::discarded::TailSaver;
use crate::storage::log_store::flushed;
use crate::storage::snapshot::{Scratch, SnapshotPoint, SnapshotSource};
use crate::storage::state_machine::{APPLY_BYTES_MAX, APPLY_ENTRIES_MAX};
use crate::transport::codec;
use crate::types::type_config::{
    CommandResponse, RaftLogId, RaftMembership, SnapshotMeta, StoredMembership, raft_log_id, term_of,
};
use crate::types::watermarks::Mark;

/// A file in the directory of a state: the state cannot advance from this replica's log.
const COPY_REQUIRED: &str = "COPY_REQUIRED";

/// The state of one replica: applies committed entries, one atomic chunk at a time.
pub trait ReplicatedState: Send + 'static {
    /// The last entry that was applied.
    fn applied(&self) -> Option<Mark>;
    /// The last membership entry that was applied: its position and its JSON.
    fn membership(&self) -> Option<(Mark, Vec<u8>)>;
    /// The topology. Only the system group's state has one.
    fn topology(&self) -> Arc<Topology>;
    /// The level by which the next entry is applied.
    fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::FIRST
    }

    /// The catalog's row about the bucket. Only the system group's state has one.
    ///
    /// # Errors
    /// It cannot be read.
    fn bucket_state(&self) -> io::Result<BucketState> {
        Ok(BucketState::default())
    }

    /// The objects of tiered storage that the state names. Blocks.
    ///
    /// # Errors
    /// It cannot be read.
    fn tiered_objects(&self) -> io::Result<Vec<ObjectRef>> {
        Ok(Vec::new())
    }

    /// The split that this entry would carry out as the next one.
    ///
    /// # Errors
    /// The state cannot be read.
    fn pending_split(&self, _: &AppliedEntry) -> io::Result<Option<SplitIntent>> {
        Ok(None)
    }

    /// Applies entries in log order, all or none; one response per entry.
    ///
    /// # Errors
    /// The state is corrupt or cannot be written. The replica stops.
    fn apply(&mut self, chunk: &[AppliedEntry]) -> io::Result<Vec<CommandResponse>>;
    /// Whether applying this chunk may wait for the disk or take long. It is then applied on a blocking thread.
    fn may_block(&self, _: &[AppliedEntry]) -> bool {
        false
    }
    /// The entries that may have lost a live batch since the last call, or since the state was opened.
    fn take_released(&mut self) -> Vec<RangeInclusive<LogIndex>>;
    /// The live batches of recently applied entries, in any order, if they are known without reading the tables. Later
    /// calls get only later entries.
    fn take_recent_batches(&mut self, _: Range<LogIndex>) -> Option<Vec<RecentBatch>> {
        None
    }
    /// A handle for writing the state to disk.
    fn files(&self) -> Arc<dyn StateFiles>;
}

/// Writes a replica's state to disk and lists its live batches. This can be slow, so entries are applied concurrently.
pub trait StateFiles: Send + Sync {
    /// Makes at least the entries applied before the call durable, and returns the durable position.
    ///
    /// # Errors
    /// It cannot be written.
    fn make_durable(&self) -> io::Result<Option<Mark>>;
    /// Writes a consistent, durable copy into a new directory, and returns its position. The copy covers at least the
    /// entries applied before the call.
    ///
    /// # Errors
    /// It cannot be written.
    fn checkpoint(&self, dir: &Path) -> io::Result<Option<Mark>>;
    /// The applied state.
    fn tables(&self) -> &dyn TableReader;
    /// The batches that the applied state points to; see [`reader::search_live`]. The log MUST hold them.
    ///
    /// # Errors
    /// It cannot be read.
    fn live_batches(&self, query: &LiveQuery, cursors: &mut Cursors) -> io::Result<Vec<LiveBatch>> {
        Ok(reader::search_live(self.tables(), query, cursors)?)
    }
    /// See [`reader::deletions`].
    ///
    /// # Errors
    /// It cannot be read.
    fn deletions(&self, partition: TopicPartition) -> io::Result<Option<Deletions>> {
        Ok(reader::deletions(self.tables(), partition)?)
    }
    /// The child and the log index of the last split.
    ///
    /// # Errors
    /// It cannot be read.
    fn last_split(&self) -> io::Result<Option<(BrokerGroupId, LogIndex)>> {
        Ok(reader::last_split(self.tables())?.map(|split| (split.intent.child, split.index)))
    }
    /// Checks the bytes of a live batch.
    ///
    /// # Errors
    /// A description of the corruption.
    fn verify(&self, batch: &StoredBatch, bytes: &Bytes) -> io::Result<()> {
        batch.verify(bytes.clone()).map(drop).map_err(io::Error::other)
    }
}

/// Opens the state of a replica in a directory; called again when a snapshot replaced it.
pub trait StateFactory: Send + Sync + 'static {
    /// Opens the state. An empty directory yields an empty state.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the state is corrupt; it is then copied from another replica. Other errors
    /// include a newer format version.
    fn open(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>>;
    /// Opens a private copy of a replica's state, to apply more entries to it.
    ///
    /// # Errors
    /// See [`StateFactory::open`].
    fn open_copy(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>>;
}

struct Inner {
    state: Box<dyn ReplicatedState>,
    /// Metadata of the last snapshot, which is a durable state, not a set of files.
    snapshot: Option<SnapshotMeta>,
}

impl Inner {
    fn position(&self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        let applied = self.state.applied().map(|mark| raft_log_id(mark.term, mark.index));
        Ok((applied, membership(&*self.state)?))
    }
}

fn membership(state: &dyn ReplicatedState) -> io::Result<StoredMembership> {
    let Some((mark, json)) = state.membership() else { return Ok(StoredMembership::default()) };
    let membership: RaftMembership =
        serde_json::from_slice(&json).map_err(|error| io::Error::other(format!("stored membership: {error}")))?;
    Ok(StoredMembership::new(Some(raft_log_id(mark.term, mark.index)), membership))
}

/// A replica's state and its directory. Shared by openraft's worker and the snapshot sender.
pub struct StateDir {
    group: BrokerGroupId,
    /// `groups/<id>`.
    dir: PathBuf,
    log: CommitLog,
    factory: Arc<dyn StateFactory>,
    /// Must be held only briefly: applying entries waits for it on the shard.
    inner: Mutex<Inner>,
    /// Held by blocking threads while the state's files are written or replaced. Lock it before `inner`. Replacing a
    /// state deletes its directory, so that must not happen during a flush.
    writing: Mutex<()>,
    applied: watch::Sender<Option<Mark>>,
    /// At least as new as `applied`.
    pub topology: watch::Sender<Arc<Topology>>,
    /// At least as new as `applied`.
    level: AtomicU8,
    installed_snapshots: AtomicU64,
}

impl StateDir {
    pub(crate) fn open(
        group: BrokerGroupId,
        dir: &Path,
        log: CommitLog,
        factory: Arc<dyn StateFactory>,
    ) -> io::Result<Arc<Self>> {
        let state_dir = dir.join("state");
        let current = current_dir(&state_dir)?;
        remove_replaced(&state_dir, &current)?;
        if current.join(COPY_REQUIRED).exists() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a log entry that it has not applied is corrupt"));
        }
        let state = factory.open(group, &current)?;
        Ok(Self::with(state, group, dir, log, factory))
    }

    /// Replaces a corrupt state with a received copy, and opens it.
    ///
    /// # Errors
    /// See [`StateFactory::open`]. [`io::ErrorKind::InvalidData`] if the copy is not at the announced position; the
    /// corrupt state is then kept.
    pub(crate) fn replace_corrupt(
        group: BrokerGroupId,
        dir: &Path,
        log: CommitLog,
        factory: Arc<dyn StateFactory>,
        received: &Received,
    ) -> io::Result<Arc<Self>> {
        let state_dir = dir.join("state");
        let (old, new) = stage_received(&state_dir, &received.dir)?;
        let state = open_received(&*factory, group, &new, received.last)?;
        write_current(&state_dir, &new)?;
        remove_old(&old);
        Ok(Self::with(state, group, dir, log, factory))
    }

    fn with(
        state: Box<dyn ReplicatedState>,
        group: BrokerGroupId,
        dir: &Path,
        log: CommitLog,
        factory: Arc<dyn StateFactory>,
    ) -> Arc<Self> {
        let applied = state.applied();
        Arc::new(Self {
            level: AtomicU8::new(state.feature_level().0),
            topology: watch::Sender::new(state.topology()),
            group,
            dir: dir.to_owned(),
            log,
            factory,
            inner: Mutex::new(Inner { state, snapshot: None }),
            writing: Mutex::new(()),
            applied: watch::channel(applied).0,
            installed_snapshots: AtomicU64::new(0),
        })
    }

    /// Watches the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<Option<Mark>> {
        self.applied.subscribe()
    }

    /// See [`ReplicatedState::feature_level`].
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        FeatureLevel(self.level.load(Ordering::Acquire))
    }

    fn publish_level_and_topology(&self) {
        self.level.store(self.inner.lock().state.feature_level().0, Ordering::Release);
        if self.group.is_system() {
            let new = self.inner.lock().state.topology();
            if new.version > self.topology.borrow().version {
                self.topology.send_replace(new);
            }
        }
    }

    /// Number of snapshots installed since startup.
    pub(crate) fn installed_snapshots(&self) -> u64 {
        self.installed_snapshots.load(Ordering::Relaxed)
    }

    /// Writes a copy into a new directory, and returns its last applied entry. Blocks.
    pub fn copy_to(&self, dir: &Path) -> io::Result<Option<Mark>> {
        let _writing = self.writing.lock();
        self.files().checkpoint(dir)
    }

    /// Applies the log entries below `end` to a copy from [`StateDir::copy_to`]. Returns the durable copy. Blocks.
    pub fn apply_to_copy(&self, dir: &Path, end: u64) -> io::Result<Box<dyn ReplicatedState>> {
        let mut state = self.factory.open_copy(self.group, dir)?;
        let mut next = state.applied().map_or(0, |mark| mark.index + 1);
        while next < end {
            let mut chunk = Vec::new();
            let mut bytes = 0;
            while next < end && chunk.len() < APPLY_ENTRIES_MAX && bytes < APPLY_BYTES_MAX {
                let entry = self.log.read_any(LogIndex(next)).map_err(io::Error::other)?;
                let LogEntry { index, term, kind, body, .. } = entry.ok_or_else(|| {
                    io::Error::other(format!("broker group {}: the log lacks entry {next}", self.group))
                })?;
                let kind = EntryKind::from_byte(kind)
                    .ok_or_else(|| io::Error::other(format!("entry {index} has the unknown kind {kind}")))?;
                bytes += body.len();
                chunk.push(AppliedEntry { index, term, kind, body });
                next += 1;
            }
            state.apply(&chunk)?;
        }
        state.files().make_durable()?;
        Ok(state)
    }

    /// Makes the state durable, and returns the durable position. Blocks.
    pub fn make_durable(&self) -> io::Result<Option<Mark>> {
        let _writing = self.writing.lock();
        self.files().make_durable()
    }

    /// Makes the next start treat this state as corrupt, and copy another replica's. Blocks.
    pub(crate) fn require_copy(&self) -> io::Result<()> {
        std::fs::write(current_dir(&self.dir.join("state"))?.join(COPY_REQUIRED), "")
    }

    /// See [`ReplicatedState::take_released`].
    pub(crate) fn take_released(&self) -> Vec<RangeInclusive<LogIndex>> {
        self.inner.lock().state.take_released()
    }

    /// See [`ReplicatedState::take_recent_batches`].
    pub(crate) fn take_recent_batches(&self, range: Range<LogIndex>) -> Option<Vec<RecentBatch>> {
        self.inner.lock().state.take_recent_batches(range)
    }

    /// Makes the state durable, and records the position before the flush as the snapshot. Blocks.
    pub(crate) fn take_snapshot(&self) -> io::Result<SnapshotMeta> {
        let _writing = self.writing.lock();
        let (files, (last_log_id, last_membership)) = {
            let inner = self.inner.lock();
            (inner.state.files(), inner.position()?)
        };
        let meta = SnapshotMeta { last_log_id, last_membership };
        files.make_durable()?;
        self.inner.lock().snapshot = Some(meta.clone());
        Ok(meta)
    }

    /// The last log id that was applied, and the last membership.
    pub(crate) fn position(&self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        self.inner.lock().position()
    }

    /// The last snapshot that was taken or installed.
    pub(crate) fn last_snapshot(&self) -> Option<SnapshotMeta> {
        self.inner.lock().snapshot.clone()
    }

    /// See [`ReplicatedState::pending_split`].
    pub(crate) fn pending_split(&self, entry: &AppliedEntry) -> io::Result<Option<SplitIntent>> {
        self.inner.lock().state.pending_split(entry)
    }

    /// See [`ReplicatedState::may_block`].
    pub(crate) fn may_block(&self, entries: &[AppliedEntry]) -> bool {
        self.inner.lock().state.may_block(entries)
    }

    /// Applies entries, which end with `last`; one response per entry.
    pub(crate) fn apply(&self, entries: &[AppliedEntry], last: Mark) -> io::Result<Vec<CommandResponse>> {
        let responses = self.inner.lock().state.apply(entries)?;
        self.publish_level_and_topology();
        self.applied.send_replace(Some(last));
        Ok(responses)
    }

    /// Replaces the current state with a received snapshot.
    pub(crate) async fn install(
        self: &Arc<Self>,
        meta: &SnapshotMeta,
        scratch: Scratch,
        tail_saver: &TailSaver,
    ) -> io::Result<()> {
        let last = meta.last_log_id.as_ref().ok_or_else(|| io::Error::other("a snapshot without a log id"))?;
        self.discard_unapplied(last, tail_saver).await?;
        let mark = Mark { term: term_of(last), index: last.index };
        let received = Received { dir: scratch.0.clone(), last: Some(mark) };
        let cell = self.clone();
        let switch = move || {
            // The caller may be cancelled, and the directory must survive until it is moved.
            let _scratch = scratch;
            cell.switch_to(&received)
        };
        blocking(switch).await?;
        self.installed_snapshots.fetch_add(1, Ordering::Relaxed);
        self.inner.lock().snapshot = Some(meta.clone());
        tracing::info!(broker_group = %self.group, log_index = last.index, "installed a snapshot");
        Ok(())
    }

    /// Durably truncates the unapplied entries before the switch, unless the log matches the snapshot. Otherwise they
    /// could be read as committed.
    async fn discard_unapplied(&self, last: &RaftLogId, tail_saver: &TailSaver) -> io::Result<()> {
        let known = self.log.term_of(LogIndex(last.index)).map_err(io::Error::other)?;
        if known == Some(Term(term_of(last))) {
            return Ok(());
        }
        let applied = self.inner.lock().state.applied();
        let keep = applied.map(|mark| LogIndex(mark.index)).max(self.log.purged().map(|(_, index)| index));
        if self.log.last().map(|(_, index)| index) <= keep {
            return Ok(());
        }
        tail_saver.truncate_after(&self.log, keep).await?;
        flushed(&self.log).await
    }

    /// Blocks: databases are opened and closed.
    fn switch_to(&self, received: &Received) -> io::Result<()> {
        let _writing = self.writing.lock();
        let state_dir = self.dir.join("state");
        let (old, new) = stage_received(&state_dir, &received.dir)?;
        let state = open_received(&*self.factory, self.group, &new, received.last)?;
        write_current(&state_dir, &new)?;
        let applied = state.applied();
        let replaced = std::mem::replace(&mut self.inner.lock().state, state);
        self.publish_level_and_topology();
        self.applied.send_replace(applied);
        drop(replaced);
        remove_old(&old);
        Ok(())
    }
}

/// A state that came from another replica.
pub(crate) struct Received {
    pub(crate) dir: PathBuf,
    /// Its last applied entry according to the sender; `None` for an empty state.
    pub(crate) last: Option<Mark>,
}

/// Opens a received state and checks its position. This is the last check before `CURRENT` points to it.
fn open_received(
    factory: &dyn StateFactory,
    group: BrokerGroupId,
    dir: &Path,
    expected: Option<Mark>,
) -> io::Result<Box<dyn ReplicatedState>> {
    let state = factory.open(group, dir)?;
    let applied = state.applied();
    if applied != expected {
        let [applied, expected] = [applied, expected].map(|mark| {
            mark.map_or_else(|| "no entry".to_owned(), |Mark { term, index }| format!("entry {index} of term {term}"))
        });
        let reason = format!("the received state in {} is at {applied}, expected {expected}", dir.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(state)
}

/// Moves a received state next to the current one. Returns both directories.
fn stage_received(state_dir: &Path, received: &Path) -> io::Result<(PathBuf, PathBuf)> {
    let old = current_dir(state_dir)?;
    let new = state_dir.join(format!("db-{}", generation(&old) + 1));
    if new.exists() {
        std::fs::remove_dir_all(&new)?;
    }
    std::fs::rename(received, &new)?;
    files::sync_dir(state_dir)?;
    Ok((old, new))
}

fn generation(dir: &Path) -> u64 {
    dir.file_name().and_then(|name| name.to_str()?.strip_prefix("db-")?.parse().ok()).unwrap_or(0)
}

/// The directory that `CURRENT` names; the first one when there is none.
fn current_dir(state_dir: &Path) -> io::Result<PathBuf> {
    files::create_dir_all(state_dir)?;
    match std::fs::read_to_string(state_dir.join("CURRENT")) {
        Ok(name) => Ok(state_dir.join(name.trim())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let first = state_dir.join("db-1");
            // The store would create the directory and flush its contents, but not its directory entry.
            files::create_dir_all(&first)?;
            write_current(state_dir, &first)?;
            Ok(first)
        }
        Err(error) => Err(error),
    }
}

/// Removes a state that was replaced.
fn remove_old(dir: &Path) {
    if let Err(error) = std::fs::remove_dir_all(dir) {
        tracing::warn!(path = %dir.display(), %error, "failed to remove an obsolete state directory; retrying at the next start");
    }
}

/// Removes the states that `CURRENT` does not name. An interrupted switch leaves them behind.
fn remove_replaced(state_dir: &Path, current: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(state_dir)? {
        let path = entry?.path();
        if path != current && generation(&path) > 0 {
            tracing::info!(path = %path.display(), "removing an obsolete state directory");
            std::fs::remove_dir_all(&path)?;
        }
    }
    Ok(())
}

/// Records which directory holds the current state.
pub fn write_current(state_dir: &Path, dir: &Path) -> io::Result<()> {
    use std::io::Write;
    let name = dir.file_name().and_then(|name| name.to_str()).expect("made by generation");
    let temporary = state_dir.join("CURRENT.tmp");
    let mut file = std::fs::File::create(&temporary)?;
    writeln!(file, "{name}")?;
    file.sync_all()?;
    std::fs::rename(&temporary, state_dir.join("CURRENT"))?;
    files::sync_dir(state_dir)
}

impl SnapshotSource for StateDir {
    fn materialize(&self, dir: &Path, committed: Option<Mark>) -> io::Result<SnapshotPoint> {
        let _writing = self.writing.lock();
        loop {
            let applied = self.files().checkpoint(dir)?;
            if let Some(last) = committed.filter(|mark| applied.is_none_or(|applied| applied.index < mark.index)) {
                if self.log.term_of(LogIndex(last.index)).map_err(io::Error::other)? != Some(Term(last.term)) {
                    let reason = format!("its log does not have entry {} of term {}", last.index, last.term);
                    return Err(io::Error::other(reason));
                }
                let membership = membership(&*self.apply_to_copy(dir, last.index + 1)?)?;
                return Ok(SnapshotPoint { last, membership: codec::stored_membership_to_bytes(&membership) });
            }
            let last = applied.ok_or_else(|| io::Error::other("nothing was applied yet"))?;
            let membership = membership(&*self.inner.lock().state)?;
            if membership.log_id().as_ref().is_none_or(|log_id| log_id.index <= last.index) {
                return Ok(SnapshotPoint { last, membership: codec::stored_membership_to_bytes(&membership) });
            }
            // The membership changed after the checkpoint, and the earlier one is no longer known.
            std::fs::remove_dir_all(dir)?;
        }
    }

    fn files(&self) -> Arc<dyn StateFiles> {
        self.inner.lock().state.files()
    }

    fn log(&self) -> CommitLog {
        self.log.clone()
    }

    fn scratch_dir(&self) -> PathBuf {
        self.dir.join("snapshot")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Barrier;

    use duolog_commit_log::{LogOptions, SimDisk};

    use super::*;
    use crate::storage::log_store::ProgressObserver;

    const GROUP: BrokerGroupId = BrokerGroupId(0);

    #[test]
    fn startup_removes_replaced_states() {
        let temp_dir = tempfile::tempdir().unwrap();
        let names = ["db-1", "db-2", "db-3"];
        names.iter().for_each(|name| std::fs::create_dir(temp_dir.path().join(name)).unwrap());
        write_current(temp_dir.path(), &temp_dir.path().join("db-2")).unwrap();
        let current = current_dir(temp_dir.path()).unwrap();
        remove_replaced(temp_dir.path(), &current).unwrap();
        let mut left: Vec<_> =
            std::fs::read_dir(temp_dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["CURRENT", "db-2"]);
    }

    /// A state whose position (term and index) comes from the file `applied` in its directory.
    struct FixedState(Option<Mark>, Arc<Slow>);

    impl ReplicatedState for FixedState {
        fn applied(&self) -> Option<Mark> {
            self.0
        }
        fn membership(&self) -> Option<(Mark, Vec<u8>)> {
            None
        }
        fn topology(&self) -> Arc<Topology> {
            Arc::default()
        }
        fn apply(&mut self, _: &[AppliedEntry]) -> io::Result<Vec<CommandResponse>> {
            Err(io::Error::other("nothing is applied in this test"))
        }
        fn take_released(&mut self) -> Vec<RangeInclusive<LogIndex>> {
            Vec::new()
        }
        fn files(&self) -> Arc<dyn StateFiles> {
            self.1.clone()
        }
    }

    /// Blocks each write until the test has passed both barriers.
    struct Slow {
        started: Barrier,
        may_end: Barrier,
    }

    impl Slow {
        fn write(&self) -> Option<Mark> {
            self.started.wait();
            self.may_end.wait();
            Some(Mark { term: 1, index: 1 })
        }
    }

    impl StateFiles for Slow {
        fn make_durable(&self) -> io::Result<Option<Mark>> {
            Ok(self.write())
        }
        fn checkpoint(&self, _: &Path) -> io::Result<Option<Mark>> {
            Ok(self.write())
        }
        fn tables(&self) -> &dyn TableReader {
            unreachable!("no row is read in these tests")
        }
    }

    #[derive(Clone)]
    struct Opener(Arc<Slow>);

    impl Opener {
        fn new() -> Self {
            Self(Arc::new(Slow { started: Barrier::new(2), may_end: Barrier::new(2) }))
        }
    }

    impl StateFactory for Opener {
        fn open(&self, _: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>> {
            let applied: Option<(u64, u64)> = files::read_json(&dir.join("applied"))?;
            Ok(Box::new(FixedState(applied.map(|(term, index)| Mark { term, index }), self.0.clone())))
        }
        fn open_copy(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>> {
            self.open(group, dir)
        }
    }

    pub(crate) fn empty_log() -> CommitLog {
        let (observer, _) = ProgressObserver::new();
        let disk = Arc::new(SimDisk::new());
        let (log, _) = CommitLog::open(disk, Path::new("/log"), LogOptions::default(), observer).unwrap();
        log
    }

    fn received(dir: &Path, term: u64, index: u64, last: Option<Mark>) -> Received {
        let received = dir.join("received");
        std::fs::create_dir(&received).unwrap();
        files::write_json(&received.join("applied"), &(term, index)).unwrap();
        Received { dir: received, last }
    }

    #[test]
    fn received_state_at_wrong_position_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let log = empty_log();
        let opener = Opener::new();
        let cell = StateDir::open(GROUP, dir.path(), log.clone(), Arc::new(opener.clone())).unwrap();
        let state_dir = dir.path().join("state");
        let before = current_dir(&state_dir).unwrap();
        for expected in [None, Some(Mark { term: 2, index: 6 }), Some(Mark { term: 1, index: 5 })] {
            let rejected = cell.switch_to(&received(dir.path(), 2, 5, expected)).unwrap_err();
            assert_eq!(rejected.kind(), io::ErrorKind::InvalidData, "{expected:?}: {rejected}");
            let received = received(dir.path(), 2, 5, expected);
            let replaced =
                StateDir::replace_corrupt(GROUP, dir.path(), log.clone(), Arc::new(opener.clone()), &received);
            assert!(replaced.is_err_and(|rejected| rejected.kind() == io::ErrorKind::InvalidData), "{expected:?}");
            assert_eq!(current_dir(&state_dir).unwrap(), before, "{expected:?}");
            assert_eq!(*cell.applied().borrow(), None, "{expected:?}");
        }
        let mark = Mark { term: 2, index: 5 };
        cell.switch_to(&received(dir.path(), 2, 5, Some(mark))).unwrap();
        assert_ne!(current_dir(&state_dir).unwrap(), before);
        assert_eq!(*cell.applied().borrow(), Some(mark));
    }

    #[test]
    fn entries_can_be_applied_while_the_state_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let opener = Opener::new();
        let cell = StateDir::open(GROUP, dir.path(), empty_log(), Arc::new(opener.clone())).unwrap();
        let writes: [fn(&StateDir) -> bool; 3] = [
            |cell| cell.make_durable().is_ok(),
            |cell| cell.take_snapshot().is_ok(),
            |cell| cell.materialize(Path::new("copy"), None).is_ok(),
        ];
        for write in writes {
            std::thread::scope(|scope| {
                let writing = scope.spawn(|| write(&cell));
                opener.0.started.wait();
                let is_free = cell.inner.try_lock().is_some();
                opener.0.may_end.wait();
                assert!(writing.join().unwrap() && is_free);
            });
        }
    }
}
