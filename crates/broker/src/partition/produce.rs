//! Produce: validates a partition's batch, submits it to the sequencer and waits for the topic's ack point.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_leader::sequencer::{Item, MirrorItem, ProduceItem, TransactionalWrite};
use duolog_node::disk_space::DiskState;
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_record::{CodecCost, RecordBatch, ValidationRules, inspect_produced, validate_produced};
use duolog_resources::{Client, PoolKind, Reservation, Stage};
use duolog_types::{
    Durability, FlushPolicy, LogIndex, Offset, ProducerId, ReplicationMode, Term, TimestampMs, TimestampType,
    TopicPartition, TransactionError,
};
use futures_util::future::join_all;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::error::{BrokerError, ItemResult, StorageError};
use crate::metadata::image::{PartitionLocation, Topic, TopicRef, WritablePartition, Writer};
use crate::monitoring::activity::Volume;
use crate::partition::batch_parts::{Part, split};
use crate::partition::validator::{batch_error, kafka_rules};
use crate::partition::{PartitionService, codecs, light_flags};
pub(crate) use crate::replica::sequencer::inbox::PendingResponse;
use crate::replica::sequencer::inbox::{ITEM_BYTES_MIN, SharedMemory};
use crate::replica::unconfirmed::Unconfirmed;
use crate::replica::{Replica, Sequenced, outcome_unknown};

/// Maximum flush delay for half messages in topics with asynchronous flush.
const HALF_FLUSH_MS: u32 = 2;
/// Timeout where the request's own does not apply; the clients' default `request.timeout.ms`.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Timeout of `acks=0`. An error closes the connection, which loses the requests that its client has already sent.
const UNACKNOWLEDGED_WAIT_MAX: Duration = Duration::from_hours(24);

/// One partition's record batches of a produce request.
#[derive(Debug, Clone)]
pub struct ProducePartition {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// The record batch as received: a slice that MUST cover at least half of the request buffer. A queued batch is
    /// charged only its own size but keeps the whole buffer alive, even after the request is abandoned.
    pub records: Bytes,
    /// The result of [`crate::SentSequences::note`].
    pub is_pipelined: bool,
}

/// The `acks` setting of a Kafka producer. A topic may require more: see `docs/concepts/durability.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`.
    None,
    /// `acks=1`.
    Leader,
    /// `acks=all`.
    All {
        /// How long to wait for other replicas.
        timeout: Duration,
    },
}

/// The produce response for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Produced {
    /// Offset of the first record. If the records have no offsets yet, it and all offsets derived from it are negative.
    pub base_offset: Offset,
    /// The time that the leader stamped, with `message.timestamp.type=LogAppendTime`.
    pub log_append_time: Option<TimestampMs>,
    /// First retained offset.
    pub log_start_offset: Offset,
}

/// The reservations of a produce request. Each is released as early as possible.
#[derive(Debug, Default)]
pub struct ProduceMemory {
    /// That of the records, until their ack point. The caller MUST keep no other slice of their buffer.
    pub request: Option<Reservation>,
    /// That of [`PartitionService::codec_bytes`], until the batches are validated. What they have grown by stays
    /// until their ack point.
    pub codecs: Option<Reservation>,
}

impl ProduceMemory {
    /// Waits for the reservation of [`PartitionService::codec_bytes`].
    pub async fn reserve_codecs(&mut self, client: &Client, bytes: usize) {
        self.codecs = Some(codecs::reserve(client, bytes).await);
    }

    /// Validates the batches of a request, and returns them with the memory of what they have become.
    pub(crate) fn validate<B: FromIterator<ItemResult<ValidBatch>>>(
        self,
        service: &PartitionService,
        partitions: Vec<ProducePartition>,
    ) -> (B, Option<SharedMemory>) {
        let mut growth_bytes = 0;
        let validate = |request: ProducePartition| {
            let received_bytes = request.records.len();
            let valid = ValidBatch::new(service, request)?;
            growth_bytes += valid.size_bytes().saturating_sub(received_bytes);
            Ok(valid)
        };
        let batches = codecs::run(self.codecs.as_ref(), || partitions.into_iter().map(validate).collect());
        let growth = codecs::keep_growth(self.codecs, growth_bytes).or_else(|| {
            // Cheap work needs no codec, and adds little.
            let request = self.request.as_ref().filter(|_| growth_bytes > 0)?;
            Some(request.client().count(PoolKind::Requests, growth_bytes))
        });
        let reservations = [self.request, growth];
        (batches, reservations.iter().any(Option::is_some).then(|| Arc::new(reservations)))
    }
}

impl PartitionService {
    /// What a request must reserve in the pool of codecs; `None` if its batches are cheap to validate.
    #[must_use]
    pub fn codec_bytes(&self, partitions: &[ProducePartition]) -> Option<usize> {
        let catalog = self.metadata.catalog();
        let cost = |of: &ProducePartition| {
            let config = &catalog.find(&of.topic).ok()?.produce_config;
            Some(codecs::cost(&of.records, config, config.max_message_bytes))
        };
        self.codecs.reservation_bytes(partitions.iter().filter_map(cost).fold(CodecCost::default(), CodecCost::then))
    }

    /// Produces; each partition is acknowledged at its topic's ack point. Results in order. Transactional batches
    /// need [`crate::TransactionService::produce_in_txn`].
    pub async fn produce(
        &self,
        partitions: Vec<ProducePartition>,
        acks: Acks,
        memory: ProduceMemory,
    ) -> Vec<ItemResult<Unconfirmed<Produced>>> {
        let started_at = Instant::now();
        let (mut batches, memory): (SmallVec<_, 1>, _) = memory.validate(self, partitions);
        let submit = |valid: ItemResult<ValidBatch>| valid?.submit(acks, None, memory.as_ref());
        // The usual request needs none of the allocations below.
        if batches.len() == 1 {
            let result = match submit(batches.swap_remove(0)) {
                Ok(pending) => pending.finish(self, started_at, memory).await,
                Err(error) => Err(error),
            };
            return vec![result];
        }
        // Submit in the first poll, so that pipelined batches keep their order even while a leader opens its run.
        // `join_all` may yield before it has polled every future once.
        let pending = batches.into_iter().map(submit).collect();
        self.finish_all(pending, started_at, memory).await
    }

    /// Waits for the batches of a request. Its memory is released when all have reached their ack points.
    pub(crate) async fn finish_all(
        &self,
        pending: Vec<ItemResult<PendingBatch>>,
        started_at: Instant,
        memory: Option<SharedMemory>,
    ) -> Vec<ItemResult<Unconfirmed<Produced>>> {
        let shared = std::iter::repeat_n(memory, pending.len());
        let all = pending.into_iter().zip(shared);
        join_all(all.map(|(pending, memory)| async move { pending?.finish(self, started_at, memory).await })).await
    }
}

/// A partition's batch that was submitted to the sequencer.
pub(crate) struct PendingBatch {
    replica: Arc<Replica>,
    /// One per batch, or one per record if the batch was split.
    responses: SmallVec<PendingResponse, 1>,
    is_split: bool,
    log_start: Offset,
    extra_replicas: ExtraReplicas,
    timeout: Duration,
    topic: Arc<Topic>,
    volume: Volume,
    durability: Durability,
}

/// A partition's batch that this node can accept.
pub(crate) struct ValidBatch {
    pub(crate) location: WritablePartition,
    pub(crate) replica: Arc<Replica>,
    pub(crate) batch: RecordBatch,
    /// Its records, if any of them is delayed, a prepare or a verdict.
    split: Option<Vec<Part>>,
    light_flags: u8,
    is_pipelined: bool,
}

impl ValidBatch {
    fn new(service: &PartitionService, request: ProducePartition) -> ItemResult<Self> {
        let location = service.metadata.locate(&request.topic, request.partition)?;
        let location = location.check_write(Writer::Kafka)?;
        let replica = service.replicas.get(location.group)?;
        let config = &location.topic.produce_config;
        let now = replica.clock().estimate();
        let rules = kafka_rules(&location.topic.row.name, config, now);
        check_writable(service, &replica)?;
        let (batch, deferrals) = inspect_produced(request.records, &rules).map_err(batch_error)?;
        let split = split(&batch, deferrals, &location.topic.row.config, now)?;
        let light_flags = light_flags::of_kafka_batch(&location, &batch)?;
        if batch.view().is_transactional() {
            let invalid = |reason: &str| Err(BrokerError::InvalidRecord(reason.to_owned()));
            if batch.view().producer_id() < ProducerId(0) {
                return invalid("a transactional batch needs a producer id");
            }
            if has_steps(split.as_deref()) {
                return invalid(
                    "a Kafka transaction cannot hold a prepare or a verdict: use a producer without transactional.id",
                );
            }
            // A delayed record has no offset yet, so an abort would not cover it.
            if split.is_some() {
                return invalid("a record of a transaction cannot be delayed: send it outside of the transaction");
            }
        }
        Ok(Self { location, replica, batch, split, light_flags, is_pipelined: request.is_pipelined })
    }

    /// Its memory in the sequencer's queue.
    fn size_bytes(&self) -> usize {
        match &self.split {
            Some(parts) => parts.iter().map(|part| ITEM_BYTES_MIN + part.batch.size_bytes()).sum(),
            None => self.batch.size_bytes(),
        }
    }

    /// Submits the batch to the sequencer. A transactional batch needs its `transaction`.
    pub(crate) fn submit(
        self,
        acks: Acks,
        transaction: Option<TransactionalWrite>,
        memory: Option<&SharedMemory>,
    ) -> ItemResult<PendingBatch> {
        let Self { location, replica, batch, split, light_flags, is_pipelined } = self;
        if batch.view().is_transactional() && transaction.is_none() {
            return Err(TransactionError::MissingTransactionalId.into());
        }
        let log_start = replica.log_start(location.partition)?;
        // As in Kafka, the timeout bounds only the wait for other replicas.
        let (extra_replicas, timeout) = match acks {
            // The clients' default gives the same result with one voter, which saves a lock that Raft shares.
            Acks::All { timeout } if timeout == WAIT_MAX || replica.group().voter_count() > 1 => {
                let timeout = timeout.max(Duration::from_millis(1));
                (ExtraReplicas::required(&location, &replica)?, timeout)
            }
            Acks::All { .. } | Acks::Leader => (ExtraReplicas::NONE, WAIT_MAX),
            Acks::None => (ExtraReplicas::NONE, UNACKNOWLEDGED_WAIT_MAX),
        };
        let is_split = split.is_some();
        let volume = Volume::of_batch(batch.bytes());
        let (durability, _) =
            effective_durability(&location, acks, transaction.is_some() || has_steps(split.as_deref()));
        let parts: SmallVec<Part, 1> = match split {
            Some(parts) => parts.into_iter().map(|part| Part { is_pipelined, ..part }).collect(),
            None => {
                let whole =
                    Part { batch, deferred: None, split_position: None, batch_steps: None, light_flags, is_pipelined };
                SmallVec::inline([whole])
            }
        };
        let responses = submit_parts(&location, &replica, parts, acks, transaction, memory)?;
        Ok(PendingBatch {
            replica,
            responses,
            is_split,
            log_start,
            extra_replicas,
            timeout,
            topic: location.into_topic(),
            volume,
            durability,
        })
    }
}

fn has_steps(split: Option<&[Part]>) -> bool {
    split.is_some_and(|parts| parts[0].batch_steps.is_some())
}

impl PendingBatch {
    /// Waits for the ack point. `started_at` is the start of the request's timeout. It drops `memory` before it waits for
    /// further replicas, so that a topic without them delays no other.
    async fn finish(
        self,
        service: &PartitionService,
        started_at: Instant,
        memory: Option<SharedMemory>,
    ) -> ItemResult<Unconfirmed<Produced>> {
        let deadline = started_at + self.timeout;
        // Records with different delivery times have no common offset. Clients count up from the base offset (only
        // Java's understands −1), so it is low enough that all results stay negative.
        let no_offset = Offset(-i64::try_from(self.responses.len()).unwrap_or(i64::MAX));
        let mut last_stored = None;
        let mut last_entry = None;
        for response in self.responses {
            let sequenced = wait(&self.replica, response, deadline).await?;
            last_entry = last_entry.max(sequenced.entry);
            last_stored = Some(sequenced.stored().after(last_stored));
        }
        drop(memory);
        self.extra_replicas.wait(&self.replica, last_entry, deadline).await?;
        let counters = &self.topic.counters;
        let took = started_at.elapsed();
        service.counters.count_produced(counters, self.replica.id(), self.volume, self.durability, took);
        Ok(last_stored.expect("a valid batch has a record").map(|stored| Produced {
            base_offset: if self.is_split { no_offset } else { stored.base_offset },
            log_append_time: stored.log_append_time,
            log_start_offset: self.log_start,
        }))
    }
}

/// `min.insync.replicas`, if it requires more replicas than a quorum.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExtraReplicas(Option<usize>);

impl ExtraReplicas {
    const NONE: Self = Self(None);

    /// # Errors
    /// `NotEnoughReplicas` if too few are in sync. As in Kafka, the requirement is capped at the replica count.
    pub(crate) fn required(location: &PartitionLocation, replica: &Replica) -> ItemResult<Self> {
        // Two replicas or fewer are never more than a quorum.
        let Some(required) = location.topic.produce_config.min_insync_replicas.filter(|required| *required > 2) else {
            return Ok(Self::NONE);
        };
        // During a move, the quorums of the old and the new voters may be the same nodes.
        let voters = replica.group().voting_replicas().iter().map(|voters| voters.len()).max().unwrap_or(0);
        let needed = required.min(voters);
        let found = replica.group().in_sync_replicas().len();
        match needed > voters / 2 + 1 {
            false => Ok(Self::NONE),
            true if found < needed && !replica.accepts_requests() => Err(replica.not_leader()),
            true if found < needed => Err(BrokerError::NotEnoughReplicas { found, required }),
            true => Ok(Self(Some(needed))),
        }
    }

    /// Waits until enough replicas have received an entry that reached its ack point. A duplicate of an applied batch
    /// has no entry and uses the last committed one.
    pub(crate) async fn wait(
        self,
        replica: &Replica,
        entry: Option<(Term, LogIndex)>,
        deadline: Instant,
    ) -> ItemResult<()> {
        let Some(count) = self.0 else { return Ok(()) };
        let (term, index) = entry.unwrap_or_else(|| {
            let marks = *replica.group().watermarks().borrow();
            (Term(marks.term), LogIndex(marks.committed_next.saturating_sub(1)))
        });
        let _wait = Stage::Follower.begin();
        // Boxed, so that this large future is not part of every produce.
        match Box::pin(tokio::time::timeout_at(deadline, replica.group().received_by(count, term, index))).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(outcome_unknown()),
            Err(_) => Err(BrokerError::RequestTimedOut(format!(
                "fewer than {count} replicas (min.insync.replicas) have the batch"
            ))),
        }
    }
}

/// Validates a partition's batch and checks that this node can accept it now.
pub(crate) fn validate_batch(
    service: &PartitionService,
    replica: &Replica,
    records: Bytes,
    rules: &ValidationRules,
) -> ItemResult<RecordBatch> {
    check_writable(service, replica)?;
    validate_produced(records, rules).map_err(batch_error)
}

/// Checks that this node leads the broker group, and that the disks have room.
pub(crate) fn check_writable(service: &PartitionService, replica: &Replica) -> ItemResult<()> {
    if !replica.accepts_requests() {
        return Err(service.replicas.with_leader(replica.id(), replica.not_leader()));
    }
    let disk = service.replicas.cluster.disk_space();
    if disk.state != DiskState::Writable {
        let free_bytes = disk.usage.free_bytes;
        return Err(StorageError::Full(format!(
            "the disk of node {} is nearly full ({free_bytes} bytes are free): the node is read-only until space is freed (log.disk_free_bytes_min)",
            service.replicas.node_id
        )).into());
    }
    if replica.quorum_lacks_disk() {
        return Err(StorageError::Full(format!(
            "broker group {} is read-only: too few replicas have free disk space for a quorum (log.disk_free_bytes_min)",
            replica.id()
        )).into());
    }
    Ok(())
}

/// Submits a validated batch to the sequencer.
pub(crate) fn submit_batch(
    location: &WritablePartition,
    replica: &Replica,
    part: Part,
    acks: Acks,
) -> ItemResult<PendingResponse> {
    Ok(submit_parts(location, replica, SmallVec::inline([part]), acks, None, None)?.swap_remove(0))
}

/// Submits validated batches to the sequencer, which stores all or none.
pub(crate) fn submit_parts(
    location: &WritablePartition,
    replica: &Replica,
    parts: SmallVec<Part, 1>,
    acks: Acks,
    transaction: Option<TransactionalWrite>,
    memory: Option<&SharedMemory>,
) -> ItemResult<SmallVec<PendingResponse, 1>> {
    if replica.group().injected_bugs().full_queue_rejects() && replica.inbox().is_full() {
        return Err(replica.not_leader());
    }
    // The other requests of a transaction would soon end the visit.
    if transaction.is_none() {
        replica.group().invite_visitor();
    }
    let config = &location.topic.produce_config;
    let arrival = replica.clock().now();
    let (durability, flush) =
        effective_durability(location, acks, transaction.is_some() || has_steps(Some(&parts[..])));
    let size_bytes = parts.iter().map(|part| part.batch.size_bytes()).sum();
    let item = |Part { batch, deferred, split_position, batch_steps, light_flags, is_pipelined }| {
        Item::Produce(ProduceItem {
            waiter: replica.inbox().waiter(),
            partition: location.partition,
            batch,
            deferred,
            split_position,
            batch_steps,
            light_flags,
            transaction,
            arrival,
            durability,
            allows_sequence_gap: config.durability != Durability::SYNC_SYNC,
            is_pipelined,
            flush: flush_policy(flush, deferred),
            flush_records: config.flush_messages,
            log_append_time: (config.timestamp_type == TimestampType::LogAppendTime).then_some(arrival),
        })
    };
    replica.inbox().submit(parts.into_iter().map(item), size_bytes, memory).ok_or_else(|| replica.not_leader())
}

/// The mode and flush policy that a batch is written with. `in_transaction` covers Kafka's transactions and check-back.
pub(crate) fn effective_durability(
    location: &PartitionLocation,
    acks: Acks,
    in_transaction: bool,
) -> (Durability, FlushPolicy) {
    if in_transaction {
        // Otherwise an acknowledged batch could be lost while the rest of its transaction commits.
        return (Durability::SYNC_SYNC, FlushPolicy::Now);
    }
    let (mut durability, flush) = location.durability();
    if matches!(acks, Acks::None | Acks::Leader)
        && location.is_settled
        && location.topic.produce_config.acks_select_replication
    {
        durability.replication = ReplicationMode::Async;
    }
    (durability, flush)
}

/// Shortens the flush delay of a half message: its producer is about to end the transaction, which needs the message
/// committed.
fn flush_policy(policy: FlushPolicy, deferred: Option<Deferred>) -> FlushPolicy {
    let is_half = deferred.is_some_and(|deferred| deferred.reason == DeferredReason::Half);
    let longest = if is_half { FlushPolicy::WithinMs(HALF_FLUSH_MS) } else { FlushPolicy::WithinMs(u32::MAX) };
    policy.strictest(longest)
}

/// Submits an item to the sequencer. It may be dropped together with its response.
pub(crate) fn submit(replica: &Replica, item: Item, size_bytes: usize) -> ItemResult<PendingResponse> {
    Ok(replica.inbox().submit([item], size_bytes, None).ok_or_else(|| replica.not_leader())?.swap_remove(0))
}

/// Waits until the sequencer has proposed or rejected all earlier items of these partitions.
pub(crate) async fn drain(replica: &Replica, partitions: &[TopicPartition]) -> ItemResult<()> {
    // Items keep their order only within a topic. The sequencer rejects an empty one when its turn comes.
    let by_topic: BTreeMap<_, _> = partitions.iter().map(|partition| (partition.topic, *partition)).collect();
    let arrival = replica.clock().now();
    let mut responses = Vec::new();
    for partition in by_topic.into_values() {
        let waiter = replica.inbox().waiter();
        let empty = MirrorItem { waiter, partition, batches: Vec::new(), light_flags: 0, arrival, is_restored: false };
        responses.push(submit(replica, Item::Mirror(empty), 0)?);
    }
    join_all(responses).await;
    Ok(())
}

/// Waits for the result of [`submit`].
pub(crate) async fn wait(replica: &Replica, response: PendingResponse, deadline: Instant) -> ItemResult<Sequenced> {
    let mut ack_wait = replica.watermark_history.begin_wait(replica.id());
    match tokio::time::timeout_at(deadline, response).await {
        Ok(Ok(Err(BrokerError::RequestTimedOut(_)))) if replica.group().injected_bugs().false_rejections() => {
            Err(replica.not_leader())
        }
        Ok(Ok(result)) => result.inspect(|sequenced| ack_wait.set_index(sequenced.entry.map(|(_, index)| index))),
        Ok(Err(_)) => Err(replica.not_leader()),
        Err(_) => Err(BrokerError::RequestTimedOut("the ack point was not reached in time".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TimestampMs;

    use super::*;

    #[test]
    fn only_half_messages_request_early_flush() {
        let deferred = |reason| Some(Deferred { reason, time: TimestampMs(1) });
        let relaxed = FlushPolicy::WithinMs(50);
        assert_eq!(flush_policy(relaxed, deferred(DeferredReason::Half)), FlushPolicy::WithinMs(HALF_FLUSH_MS));
        for other in [None, deferred(DeferredReason::Delayed)] {
            assert_eq!(flush_policy(relaxed, other), FlushPolicy::WithinMs(50));
        }
        assert_eq!(flush_policy(FlushPolicy::WithinMs(0), deferred(DeferredReason::Half)), FlushPolicy::WithinMs(0));
        assert_eq!(flush_policy(FlushPolicy::Now, deferred(DeferredReason::Half)), FlushPolicy::Now);
    }
}
