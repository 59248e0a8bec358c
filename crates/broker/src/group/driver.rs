//! The task that owns a broker group's [`GroupMachine`] and its clock.
//!
//! Invariant: a machine lives for one term that this node serves. It starts from the applied state and proposes only as
//! the leader of that term, so no proposal of an earlier machine can follow in the log. Proposals reach Raft in the
//! machine's order, and outcomes return in log order. The task never blocks on an outcome.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::groups::{
    CoordinatorConfig, Event, GroupChange, GroupMachine, GroupProposal, Output, ProposalFailure, ProposalId, Reply,
    ReplyBody, RequestId,
};
use duolog_node::clock::until_tick;
use duolog_raft::group::proposals::ProposeError;
use duolog_record::consumer_group::ShareReset;
use duolog_record::group::{GroupId, GroupRecord, GroupState, OffsetCommit};
use duolog_state::command::{Command, GroupCommand, TransactionCommand};
use duolog_state::{Response, StateError, TableReader, reader};
use duolog_types::{BrokerGroupId, FeatureLevel, TimestampMs};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::catalog::{catalog, preferred_hosts, topics_changed};
use super::overflow_log::OverflowLog;
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::MetadataImage;
use crate::replica::disk_read;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::term::groups::GroupRequest;

/// Maximum proposals in flight; further requests wait in the queue.
const PROPOSALS_MAX: usize = 4_096;
/// Largest command with offsets, so that one group cannot fill a log's budget.
const OFFSETS_BYTES_MAX: usize = 4 << 20;
/// Largest command with members. It holds a whole group at the limits of [`CoordinatorConfig`]: 8 MiB of members, and 70 bytes
/// for each partition, which may be in a target, assigned, and being revoked.
const GROUP_BYTES_MAX: usize = 32 << 20;
/// After this time a proposal's outcome counts as unknown; Kafka's `offsets.commit.timeout.ms`.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of the scan for groups that the machine does not know.
const LEARN_INTERVAL: Duration = Duration::from_secs(2);
/// When to wake up if the machine has no deadline.
const NO_DEADLINE: Duration = Duration::from_secs(3_600);

/// Takes the reset of a share group to its partitions. Their queues are above this module.
pub(crate) type PushReset =
    fn(Arc<ReplicaManager>, Arc<MetadataCache>, GroupId, ShareReset) -> BoxFuture<'static, Event>;

/// How a proposal ended.
struct Outcome {
    id: ProposalId,
    command: GroupChange,
    result: Result<(), ProposalFailure>,
}

/// The machine's clock. It pauses while the node has no lease: heartbeats are rejected then, and members must not
/// expire because of that.
#[derive(Default)]
struct Clock {
    now_ms: u64,
    last_read_ms: u64,
}

impl Clock {
    /// Advances by the time since the last reading if the node has a lease now.
    fn advance(&mut self, process_ms: u64, has_lease: bool) -> u64 {
        let passed_ms = process_ms.saturating_sub(self.last_read_ms);
        self.last_read_ms = process_ms;
        if has_lease {
            self.now_ms += passed_ms;
        }
        self.now_ms
    }
}

struct Driver {
    term: Arc<LeaderTerm>,
    replicas: Arc<ReplicaManager>,
    metadata: Arc<MetadataCache>,
    /// The source of the machine's catalog; `None` if the machine needs a new one.
    image: Option<Arc<MetadataImage>>,
    /// The hosts in the machine's catalog.
    hosts: BTreeMap<BrokerGroupId, String>,
    clock: Clock,
    /// As of the last scan for groups.
    had_lease: bool,
    machine: GroupMachine,
    deadline_ms: Option<u64>,
    waiting: HashMap<RequestId, oneshot::Sender<ReplyBody>>,
    next_request: u64,
    outcomes: FuturesOrdered<BoxFuture<'static, Outcome>>,
    /// The resets of share groups that are on their way to the partitions.
    pushes: FuturesUnordered<BoxFuture<'static, Event>>,
    push_reset: PushReset,
    overflow_log: OverflowLog,
}

pub(crate) async fn run(
    term: Arc<LeaderTerm>,
    replicas: Arc<ReplicaManager>,
    metadata: Arc<MetadataCache>,
    config: CoordinatorConfig,
    push_reset: PushReset,
    mut requests: mpsc::Receiver<GroupRequest>,
) {
    let mut ticks = tokio::time::interval_at(Instant::now() + until_tick(LEARN_INTERVAL), LEARN_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut driver = Driver {
        machine: GroupMachine::new(config).in_term(term.number),
        term,
        replicas,
        metadata,
        image: None,
        hosts: BTreeMap::new(),
        clock: Clock::default(),
        had_lease: true,
        deadline_ms: None,
        waiting: HashMap::new(),
        next_request: 0,
        outcomes: FuturesOrdered::new(),
        pushes: FuturesUnordered::new(),
        push_reset,
        overflow_log: OverflowLog::default(),
    };
    // Number of requests to process before a due tick. After a stall, a member with a queued heartbeat is still alive.
    // Later requests wait, so that a flood cannot starve the tick.
    let mut before_tick: Option<usize> = None;
    loop {
        if !driver.machine.leads() {
            driver.lead().await;
        }
        if before_tick == Some(0) {
            before_tick = None;
            driver.on(Event::Tick).await;
        }
        let deadline = driver.deadline();
        tokio::select! {
            biased;
            Some(outcome) = driver.outcomes.next(), if !driver.outcomes.is_empty() => driver.on_outcome(outcome).await,
            Some(pushed) = driver.pushes.next(), if !driver.pushes.is_empty() => driver.on(pushed).await,
            () = tokio::time::sleep_until(deadline), if before_tick.is_none() => {
                // Let connections that also stalled enqueue their requests.
                tokio::task::yield_now().await;
                before_tick = Some(requests.len());
            }
            _ = ticks.tick() => {
                driver.learn();
                driver.check_hosts();
                driver.reject_without_lease();
            }
            request = requests.recv(), if driver.outcomes.len() < PROPOSALS_MAX => {
                let Some(request) = request else { return };
                before_tick = before_tick.map(|waiting| waiting.saturating_sub(1));
                driver.submit(request).await;
            }
        }
    }
}

/// The end of the term cancels the task. The machine then rejects its pending requests.
impl Drop for Driver {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let output = self.machine.on(Event::Resign, self.clock.now_ms);
            self.respond(output.replies);
        }
    }
}

impl Driver {
    async fn lead(&mut self) {
        let term = self.term.number;
        let tables = self.term.replica.tables();
        match disk_read::cold(move || load(&*tables)).await {
            Ok(commands) => {
                tracing::info!(broker_group = %self.term.replica.id(), %term, consumer_groups = commands.len(), "became coordinator");
                commands.iter().for_each(|command| self.machine.replay(command));
                self.update_catalog().await;
                self.on(Event::Lead).await;
            }
            // Retried at the next wakeup. Until then the machine rejects requests as a non-leader.
            Err(error) => {
                tracing::error!(broker_group = %self.term.replica.id(), %error, "failed to load consumer groups")
            }
        }
    }

    /// Gives the machine the current catalog, if it has another.
    async fn update_catalog(&mut self) {
        let image = self.metadata.catalog();
        if self.image.as_ref().is_some_and(|known| known.version == image.version) {
            return;
        }
        let before = self.image.replace(image.clone());
        let event = before.and_then(|before| topics_changed(&self.metadata, &before, &image)).unwrap_or_else(|| {
            self.hosts = preferred_hosts(&self.replicas);
            Event::Catalog(catalog(&image, self.hosts.clone()))
        });
        self.on(event).await;
    }

    /// Preferred leaders change with the topology, which is not part of the image.
    fn check_hosts(&mut self) {
        if self.hosts != preferred_hosts(&self.replicas) {
            self.image = None;
        }
    }

    /// Fails pending requests with `NotCoordinator` while the clock is paused, so that clients find the new
    /// coordinator. Tolerates a brief loss of the lease.
    fn reject_without_lease(&mut self) {
        let has_lease = self.term.has_lease();
        if !has_lease && !self.had_lease {
            self.waiting.clear();
        }
        self.had_lease = has_lease;
    }

    /// Discovers the groups of RocketMQ and of links, whose offsets do not go through the machine.
    fn learn(&mut self) {
        let committing = self.term.groups.take_committing();
        if !self.machine.leads() {
            return;
        }
        let tables = self.term.replica.tables();
        for group in committing {
            match reader::has_offsets(&*tables, &group) {
                Ok(true) => self.machine.learn(group),
                // The group has since been deleted.
                Ok(false) => {}
                Err(error) => tracing::error!(consumer_group = %group, %error, "failed to read committed offsets"),
            }
        }
    }

    fn now_ms(&mut self) -> u64 {
        let has_lease = self.term.has_lease();
        self.clock.advance(self.term.replica.now_ms(), has_lease)
    }

    fn deadline(&mut self) -> Instant {
        let now_ms = self.now_ms();
        let after = self.deadline_ms.map_or(NO_DEADLINE, |deadline_ms| {
            Duration::from_millis(deadline_ms.saturating_sub(now_ms)).min(NO_DEADLINE)
        });
        Instant::now() + after
    }

    async fn submit(&mut self, request: GroupRequest) {
        self.update_catalog().await;
        match request {
            GroupRequest::Submit { event, reply } => {
                let id = RequestId(self.next_request);
                self.next_request += 1;
                self.waiting.insert(id, reply);
                self.on(event(id)).await;
            }
            GroupRequest::Inspector(inspect) => {
                self.learn();
                if let Some(event) = inspect(&self.machine) {
                    self.on(event).await;
                }
            }
        }
    }

    async fn on_outcome(&mut self, outcome: Outcome) {
        let proposal = outcome.id;
        match outcome.result {
            Ok(()) => {
                self.machine.replay(&outcome.command);
                if let GroupChange::Group(GroupRecord::Tombstone(group)) = &outcome.command {
                    // A share group may have hidden a RocketMQ group with its id.
                    self.term.groups.note_committing(group);
                }
                self.on(Event::Committed { proposal }).await;
            }
            Err(reason) => self.on(Event::ProposalFailed { proposal, reason }).await,
        }
    }

    async fn on(&mut self, event: Event) {
        let now_ms = self.now_ms();
        self.machine.set_feature_level(self.term.replica.group().feature_level());
        let Output { proposals, replies, share_resets, overflows, next_deadline_ms } = self.machine.on(event, now_ms);
        for (group, overflow) in &overflows {
            self.overflow_log.log(group, overflow, now_ms);
        }
        self.deadline_ms = next_deadline_ms;
        self.respond(replies);
        for (group, reset) in share_resets {
            self.pushes.push((self.push_reset)(self.replicas.clone(), self.metadata.clone(), group, reset));
        }
        for proposal in proposals {
            self.propose(proposal).await;
        }
    }

    fn respond(&mut self, replies: Vec<Reply>) {
        for Reply { to, body } in replies {
            if let Some(reply) = self.waiting.remove(&to) {
                // The connection may be closed.
                let _ = reply.send(body);
            }
        }
    }

    /// Submits a proposal to Raft, after all earlier ones.
    async fn propose(&mut self, GroupProposal { id, command }: GroupProposal) {
        let level = self.term.replica.group().feature_level();
        let proposal =
            self.term.replica.group().proposal(&entry(command.clone(), self.term.replica.clock().now(), level));
        if !fits(&command, proposal.body.len()) {
            let result = Err(ProposalFailure::TooLarge);
            self.outcomes.push_back(Box::pin(std::future::ready(Outcome { id, command, result })));
            return;
        }
        let submitted = self.term.submit(proposal).await;
        let bugs = self.term.replica.group().injected_bugs();
        let is_early = (bugs.offset_commits() && matches!(command, GroupChange::Offsets(_)))
            || (bugs.assignments() && matches!(command, GroupChange::ConsumerGroup(_)));
        self.outcomes.push_back(Box::pin(async move {
            if is_early {
                return Outcome { id, command, result: Ok(()) };
            }
            let result = match (tokio::time::timeout(PROPOSAL_TIMEOUT, submitted.applied()).await, &command) {
                (Ok(Ok(Response::Unchanged)), GroupChange::PendingOffsets { .. }) => {
                    Err(ProposalFailure::TransactionEnded)
                }
                (Ok(Ok(_)), _) => Ok(()),
                (Ok(Err(ProposeError::NotLeader { .. })), _) => Err(ProposalFailure::NotLeader),
                (Ok(Err(ProposeError::Unknown(_))) | Err(_), _) => Err(ProposalFailure::Unknown),
            };
            Outcome { id, command, result }
        }));
    }
}

/// Loads all applied groups for a new machine, including those with only committed offsets.
fn load(tables: &dyn TableReader) -> Result<Vec<GroupChange>, StateError> {
    let known = reader::groups_with_offsets(tables)?;
    let offsets = known.into_iter().map(|group| GroupChange::Offsets(OffsetCommit { group, offsets: Vec::new() }));
    let snapshots = reader::groups(tables)?.into_iter().map(|group| GroupChange::Group(GroupRecord::Snapshot(group)));
    let consumer_groups = reader::consumer_groups(tables)?.into_iter().map(GroupChange::ConsumerGroup);
    Ok(offsets.chain(snapshots).chain(consumer_groups).collect())
}

/// Whether a command of this size may be proposed. A group that does not fit is logged: the assignments of a classic leader
/// have no other limit.
fn fits(command: &GroupChange, bytes: usize) -> bool {
    let group = match command {
        GroupChange::Group(record) => record.group(),
        GroupChange::ConsumerGroup(update) => &update.header.group,
        _ => return bytes <= OFFSETS_BYTES_MAX,
    };
    if bytes > GROUP_BYTES_MAX {
        tracing::warn!(
            consumer_group = %group,
            bytes,
            bytes_max = GROUP_BYTES_MAX,
            "rejected the assignments of a group as too large: divide its topics among several groups"
        );
    }
    bytes <= GROUP_BYTES_MAX
}

/// An empty snapshot is written when the last member leaves, so the group is empty as of now.
fn entry(command: GroupChange, now: TimestampMs, level: FeatureLevel) -> Command {
    Command::Groups(match command {
        GroupChange::Group(GroupRecord::Snapshot(metadata)) if metadata.state == GroupState::Empty => {
            GroupCommand::EmptyGroup { metadata, since: now }
        }
        GroupChange::Group(record) => GroupCommand::PutGroup(record).packed(level),
        GroupChange::ConsumerGroup(update) => GroupCommand::UpdateConsumerGroup(update).packed(level),
        GroupChange::Offsets(commit) => GroupCommand::CommitOffsets(commit),
        GroupChange::PendingOffsets { producer_id, number, commit } => {
            return Command::Transactions(TransactionCommand::StageOffsets { producer_id, number, commit });
        }
        GroupChange::DeleteOffsets { group, partitions } => GroupCommand::DeleteOffsets { group, partitions },
        GroupChange::ExpireOffsets { group, offsets } => GroupCommand::ExpireOffsets { group, seen: offsets },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_pauses_without_lease() {
        let mut clock = Clock::default();
        let times = [(100, true), (150, true), (9_000, false), (60_000, false), (60_100, true)];
        assert_eq!(
            times.map(|(process_ms, has_lease)| clock.advance(process_ms, has_lease)),
            [100, 150, 150, 150, 250]
        );
    }
}
