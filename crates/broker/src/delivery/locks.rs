//! The queue locks of orderly consumers. One task per leader term owns its [`LockTable`].
//!
//! ```text
//!  requests ──▶ decide ──▶ propose the new owners ──▶ applied ──▶ lease is valid ──▶ responses
//!                 ▲                                                                     │
//!                 └───────────────────────────── next round ◀───────────────────────────┘
//! ```
//!
//! A lock never has two owners:
//! - Rounds do not overlap, and a caller that gives up does not cancel its round.
//! - A proposal with an unknown outcome is repeated until it is applied or the term ends. No round starts before then.
//! - A response needs the leader's lease, so it precedes the next leader's term. That leader knows the owner, and waits
//!   for a full lock period.
//! - A response also precedes the apply of a split that takes one of its queues, and thus the first term of the child.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::locks::{Decision, LOCKS_MAX, LOCKS_PER_PARTITION_MAX, LockTable};
use duolog_record::group::GroupId;
use duolog_record::light::lock_host;
use duolog_state::command::{Command, LockChange};
use duolog_state::reader;
use duolog_types::{BrokerGroupId, TopicPartition};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::clock::POLL_INTERVAL;
use crate::error::{BrokerError, ItemResult};
use crate::partition::PartitionService;
use crate::replica::PARK_MAX;
use crate::replica::term::LeaderTerm;
use crate::replica::term::locks::{LockRequest, Operation, REQUESTS_MAX};

/// Maximum changes per log entry.
const CHANGES_MAX: usize = 1_024;
/// Bounds the age of a decision at its response. A lock lasts 30 s longer than its owner trusts it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often expired locks are removed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The service for queue locks.
pub struct LockService {
    pub(crate) partitions: PartitionService,
}

impl LockService {
    /// Locks queues for a consumer, or renews its locks. Returns those that it holds now. Queues that this node does
    /// not lead are an error. A light queue is given by its [`duolog_record::light::lock_key`], and need not exist.
    ///
    /// A lock expires 60 s after its last renewal. Its owner is replicated, and a new leader counts that time from the
    /// start of its term. A partition that does not exist is not held, and neither is one beyond the limits of
    /// [`duolog_leader::locks`].
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `RequestTimedOut`.
    pub async fn lock_queues(
        &self,
        group: GroupId,
        owner: String,
        partitions: Vec<TopicPartition>,
    ) -> ItemResult<Vec<TopicPartition>> {
        self.request(Operation::Lock, group, owner, partitions).await
    }

    /// Releases the locks that a consumer holds among these queues.
    ///
    /// # Errors
    /// As [`Self::lock_queues`].
    pub async fn unlock_queues(
        &self,
        group: GroupId,
        owner: String,
        partitions: Vec<TopicPartition>,
    ) -> ItemResult<()> {
        self.request(Operation::Unlock, group, owner, partitions).await.map(drop)
    }

    /// Locks or unlocks partitions, and returns those that were granted.
    async fn request(
        &self,
        operation: Operation,
        group: GroupId,
        owner: String,
        partitions: Vec<TopicPartition>,
    ) -> ItemResult<Vec<TopicPartition>> {
        let mut granted = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        for (broker_group, partitions) in self.served(partitions).await? {
            let (reply, response) = oneshot::channel();
            let request = LockRequest { operation, group: group.clone(), owner: owner.clone(), partitions, reply };
            let replica = self.partitions.replicas.get(broker_group)?;
            let decided = async {
                replica.term()?.locks.send(request).await.ok()?;
                replica.group().unless_suspended(response).await?.ok()
            };
            match timeout_at(deadline, decided).await {
                Ok(Some(partitions)) => granted.extend(partitions),
                Ok(None) => return Err(replica.not_leader()),
                Err(_) => {
                    return Err(BrokerError::RequestTimedOut("the queue locks are not replicated yet".to_owned()));
                }
            }
        }
        Ok(granted)
    }

    /// The partitions that exist, by broker group. Fails unless this node serves them all.
    async fn served(
        &self,
        mut partitions: Vec<TopicPartition>,
    ) -> ItemResult<BTreeMap<BrokerGroupId, Vec<TopicPartition>>> {
        partitions.sort_unstable();
        partitions.dedup();
        let mut served = BTreeMap::<BrokerGroupId, Vec<TopicPartition>>::new();
        for partition in partitions {
            if let Some(host) = lock_host(partition) {
                self.partitions.replicas.get(host)?.served_term(Instant::now() + PARK_MAX).await?;
                served.entry(host).or_default().push(partition);
                continue;
            }
            let reader = match self.partitions.reader_by_id(partition) {
                Err(BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. }) => continue,
                reader => reader?,
            };
            reader.check_leader().await?;
            served.entry(reader.replica.id()).or_default().push(partition);
        }
        Ok(served)
    }
}

/// The end of the term drops the table, and the requests of an unfinished round.
pub(crate) async fn run(term: Arc<LeaderTerm>, mut requests: mpsc::Receiver<LockRequest>) {
    let replica = &term.replica;
    let table = match reader::queue_locks(&*replica.tables()) {
        Ok(rows) => LockTable::new(rows, replica.now_ms()),
        Err(error) => {
            return replica.fail(format!("the queue locks of broker group {} cannot be read: {error}", replica.id()));
        }
    };
    Driver { term, table, has_logged_limit: false }.serve(&mut requests).await;
}

struct Driver {
    term: Arc<LeaderTerm>,
    table: LockTable,
    has_logged_limit: bool,
}

impl Driver {
    async fn serve(&mut self, requests: &mut mpsc::Receiver<LockRequest>) {
        let mut expire_at = Instant::now() + EXPIRY_INTERVAL;
        loop {
            let mut round = Vec::new();
            let has_locks = !self.table.is_empty();
            tokio::select! {
                biased;
                count = requests.recv_many(&mut round, REQUESTS_MAX) => if count == 0 { return },
                () = sleep_until(expire_at), if has_locks => {}
            }
            // A caller that has given up would not learn that it holds a lock.
            round.retain(|request| !request.reply.is_closed());
            let granted: Vec<Vec<TopicPartition>> = round.iter().map(|request| self.decide(request)).collect();
            if Instant::now() >= expire_at {
                self.table.expire(self.term.replica.now_ms());
                expire_at = Instant::now() + EXPIRY_INTERVAL;
            }
            let changes = self.table.take_changes();
            for chunk in changes.chunks(CHANGES_MAX) {
                self.replicate(chunk).await;
            }
            if self.term.has_lease() {
                for (request, granted) in round.into_iter().zip(granted) {
                    if !request.partitions.iter().any(|partition| self.term.replica.has_moved(*partition)) {
                        // The caller may have given up.
                        let _ = request.reply.send(granted);
                    }
                }
            }
        }
    }

    /// Returns the partitions that are granted.
    fn decide(&mut self, request: &LockRequest) -> Vec<TopicPartition> {
        let LockRequest { operation, group, owner, partitions, .. } = request;
        let mut granted = Vec::new();
        let now_ms = self.term.replica.now_ms();
        for &partition in partitions {
            match operation {
                Operation::Unlock => self.table.unlock(partition, group, owner),
                Operation::Lock => match self.table.lock(partition, group, owner, now_ms) {
                    Decision::Granted => granted.push(partition),
                    Decision::HeldByOther => {}
                    Decision::LimitReached => self.log_limit(partition, group),
                },
            }
        }
        granted
    }

    /// Logs once per term, because consumers repeat their requests.
    fn log_limit(&mut self, partition: TopicPartition, group: &GroupId) {
        if !std::mem::replace(&mut self.has_logged_limit, true) {
            tracing::warn!(broker_group = %self.term.replica.id(), %partition, consumer_group = %group,
                partition_limit = LOCKS_PER_PARTITION_MAX, broker_group_limit = LOCKS_MAX,
                "rejected a queue lock because a limit is reached; stop unused orderly consumer groups");
        }
    }

    /// Proposes changes until they are applied. They are idempotent, and a repetition follows its original in the log.
    async fn replicate(&self, changes: &[LockChange]) {
        let mut changes = changes.to_vec();
        while !changes.is_empty() && self.term.propose(&Command::Locks(changes.clone())).await.is_err() {
            changes.retain(|change| !self.term.replica.has_moved(change.partition));
            sleep(POLL_INTERVAL).await;
        }
    }
}
