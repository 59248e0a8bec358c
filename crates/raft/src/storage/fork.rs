//! Forks: what a replica leaves for the child of its broker group before it applies a split at index i.
//!
//! ```text
//!  fork:   links of the log below i ─▶ checkpoint at i - 1 ─▶ fork.json ─▶ the parent applies i
//!  adopt:  claim ─▶ the child's entries i and i + 1 ─▶ applied and flushed ─▶ list of replicas
//! ```
//!
//! Invariant: a parent writes to a child's directory only until it has `fork.json` or is claimed. So a replay changes nothing.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use duolog_commit_log::{Activity, CommitLog};
use duolog_node::files;
use duolog_state::{AppliedEntry, Command};
use duolog_types::split::SplitIntent;
use duolog_types::{BrokerGroupId, FeatureLevel, LogIndex, Term};
use openraft::EntryPayload;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::storage::log_store::{encode_vote, flushed};
use crate::storage::snapshot::SnapshotSource;
use crate::storage::state_dir::{StateDir, write_current};
use crate::storage::state_machine::applied_entry;
use crate::transport::codec::to_log_entry;
use crate::types::type_config::{Proposal, RaftEntry, RaftVote, founding_payload, raft_log_id};
use crate::types::watermarks::Mark;

/// The file in the child's directory that completes a fork.
pub const FORK_FILE: &str = "fork.json";
/// Clients see the parent's terms until the catalog switches, and ignore a lower leader epoch. A rebuild skips far more.
const SKIPPED_TERMS: u64 = 1 << 10;

/// The contents of [`FORK_FILE`]. They are the same on every founder.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fork {
    /// The split.
    pub intent: SplitIntent,
    /// The parent's entry with the split, and the child's first entry.
    pub index: LogIndex,
    /// The term of the entry before it.
    previous_term: Term,
    /// The child's first term.
    term: Term,
    level: FeatureLevel,
}

/// The forks of a node. All methods but `new` block.
pub struct Forks {
    groups_dir: PathBuf,
    incarnation: String,
    /// The groups that get no fork any more. It is locked while one is written.
    claimed: Mutex<BTreeSet<BrokerGroupId>>,
}

impl Forks {
    /// `claimed` are the groups of which the data directory has ever had a replica.
    #[must_use]
    pub fn new(groups_dir: PathBuf, incarnation: String, claimed: BTreeSet<BrokerGroupId>) -> Self {
        Self { groups_dir, incarnation, claimed: Mutex::new(claimed) }
    }

    /// Whether a group has a complete fork, adopted or not.
    #[must_use]
    pub fn exists(&self, child: BrokerGroupId) -> bool {
        self.dir(child).join(FORK_FILE).exists()
    }

    /// The complete fork of a group, adopted or not.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read(&self, child: BrokerGroupId) -> io::Result<Option<Fork>> {
        files::read_json(&self.dir(child).join(FORK_FILE))
    }

    /// Keeps parents out of a group's directory from now on.
    pub fn claim(&self, child: BrokerGroupId) {
        self.claimed.lock().insert(child);
    }

    /// Does the part of a fork that grows with the parent, while that still serves all its partitions.
    ///
    /// # Errors
    /// The disk fails.
    pub fn prepare(&self, parent: &StateDir, intent: &SplitIntent) -> io::Result<()> {
        let claimed = self.claimed.lock();
        if self.is_due(&claimed, intent)? {
            let end = parent.applied().borrow().map_or(0, |mark| mark.index + 1);
            self.link(parent, intent.child, LogIndex(end))?;
            parent.make_durable()?;
        }
        Ok(())
    }

    /// Forks a parent whose next entry is `entry`, if that splits it.
    pub(crate) fn write(&self, parent: &StateDir, entry: &AppliedEntry) -> io::Result<()> {
        let Some(intent) = parent.pending_split(entry)? else { return Ok(()) };
        let claimed = self.claimed.lock();
        if !self.is_due(&claimed, &intent)? {
            return Ok(());
        }
        let _activity = Activity::begin("a split");
        let broker_group = intent.parent;
        let child = intent.child;
        let index = entry.index;
        let previous = parent.copy_to(&self.link(parent, child, index)?)?.filter(|mark| mark.index + 1 == index.0);
        let previous =
            previous.ok_or_else(|| io::Error::other(format!("the checkpoint is not just before entry {index}")))?;
        let fork = Fork {
            intent,
            index,
            previous_term: Term(previous.term),
            term: Term(entry.term.0 + SKIPPED_TERMS),
            // Level 1 has no splits, so a founder with an earlier build has written level 2.
            level: parent.feature_level().max(FeatureLevel::TWO),
        };
        files::write_json(&self.dir(child).join(FORK_FILE), &fork)?;
        tracing::info!(%broker_group, %child, log_index = %index, "forked a replica");
        Ok(())
    }

    /// A later replica of the parent applies the split too, but is no founder of the child.
    fn is_due(&self, claimed: &BTreeSet<BrokerGroupId>, intent: &SplitIntent) -> io::Result<bool> {
        if intent.placement.founders.values().all(|member| member.incarnation != self.incarnation) {
            return Ok(false);
        }
        match self.read(intent.child)? {
            Some(other) if other.intent.parent != intent.parent => Err(io::Error::other(format!(
                "broker group {} is already a child of broker group {}",
                intent.child, other.intent.parent
            ))),
            known => Ok(known.is_none() && !claimed.contains(&intent.child)),
        }
    }

    /// Links the log, and returns the path for the checkpoint.
    fn link(&self, parent: &StateDir, child: BrokerGroupId, end: LogIndex) -> io::Result<PathBuf> {
        let state_dir = self.dir(child).join("state");
        let checkpoint = state_dir.join("db-1");
        if !state_dir.join("CURRENT").exists() {
            files::create_dir_all(&state_dir)?;
            write_current(&state_dir, &checkpoint)?;
        }
        parent.log().link_into(&self.dir(child).join("log"), end).map_err(io::Error::other)?;
        Ok(checkpoint)
    }

    fn dir(&self, child: BrokerGroupId) -> PathBuf {
        self.groups_dir.join(child.to_string())
    }
}

impl Fork {
    /// Durably makes the fork in `dir` incomplete, before its files are deleted. Blocks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn invalidate(dir: &Path) -> io::Result<()> {
        match std::fs::remove_file(dir.join(FORK_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| files::sync_dir(dir)),
        }
    }

    /// Writes what the child's log lacks of its beginning.
    pub(crate) async fn begin_log(&self, log: &CommitLog) -> io::Result<()> {
        log.purge(LogIndex(self.index.0 - 1), self.previous_term);
        let entries = self.entries_after(log.last().map(|(_, index)| index.0));
        log.append(entries.iter().map(to_log_entry).collect(), None).map_err(io::Error::other)?;
        if log.vote().is_none() {
            let vote = RaftVote::new(self.term.0, self.intent.placement.replicas[0].0);
            log.save_vote(encode_vote(&vote), Box::new(|_| {}));
        }
        flushed(log).await
    }

    /// Applies those entries, so that no snapshot of the child has the parent's members or rows. They count as committed, because
    /// only a replica that has them can lead. Blocks.
    pub(crate) fn begin_state(&self, state: &StateDir) -> io::Result<()> {
        let applied = state.applied().borrow().map(|mark| mark.index);
        let entries: Vec<_> = self.entries_after(applied).iter().map(applied_entry).collect();
        if let Some(last) = entries.last() {
            state.apply(&entries, Mark { term: last.term.0, index: last.index.0 })?;
        }
        state.take_snapshot().map(drop)
    }

    fn entries_after(&self, last: Option<u64>) -> Vec<RaftEntry> {
        let command = Command::BecomeChild(Box::new(self.intent.clone())).encode(self.level);
        let entry = |index, payload| RaftEntry { log_id: raft_log_id(self.term.0, index), payload };
        let entries = [
            entry(self.index.0, founding_payload(&self.intent.placement.founders)),
            entry(self.index.0 + 1, EntryPayload::Normal(Proposal::command(command))),
        ];
        entries.into_iter().filter(|entry| Some(entry.log_id.index) > last).collect()
    }
}
