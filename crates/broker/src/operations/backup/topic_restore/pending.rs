//! Restores the delayed and half messages that had no offset yet. They follow the records of their partition.
//!
//! The restore writes them as one idempotent producer, in a fixed order. So the partition's next sequence tells a retry, and a
//! resumed job, which of them are stored.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_leader::sequencer::BatchSteps;
use duolog_node::Backoff;
use duolog_raft::transport::dialer::Traffic;
use duolog_record::check_back::Step;
use duolog_record::entry::{Address, Deferred, DeferredReason};
use duolog_record::{BatchBuilder, RecordBatch, ValidationRules};
use duolog_state::TableReader;
use duolog_state::reader::{self, StoredBatch};
use duolog_state::rows::{DeferredState, PreparedIdRow};
use duolog_types::{ProducerId, ProducerIdentity, TimestampMs, TopicId, TopicPartition, limits};
use serde::{Deserialize, Serialize};

use super::RETRY_TIME;
use super::append::{ATTEMPT_TIMEOUT, Target};
use super::packs::ROW_BYTES;
use crate::bucket::BackupError;
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::{PartitionLocation, Writer};
use crate::partition::append::{read_bytes, write_bytes};
use crate::partition::batch_parts::Part;
use crate::partition::leader_query::{Leader, LeaderQuery};
use crate::partition::produce::{Acks, submit_batch, validate_batch, wait};
use crate::partition::{PartitionService, light_flags};

/// A call ends with the message that reaches this size, including [`ROW_BYTES`] for each.
const CALL_BYTES: usize = 256 << 10;

/// The pending messages of some partitions, with the next one last.
pub(super) struct PendingRows {
    topic: TopicId,
    rows: Vec<(Turn, u32, Address)>,
}

/// The order of the restore: that of the verdicts, and then that of the log, in which each pack is needed once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Committed(i64),
    Waiting,
}

/// A pending message in the backup.
pub(super) struct PendingRow {
    pub(super) stored: StoredBatch,
    /// `None` if it is committed, and so becomes visible at once.
    pub(super) deferred: Option<Deferred>,
}

impl PendingRows {
    /// `numbers` are ascending.
    pub(super) fn new(tables: &dyn TableReader, topic: TopicId, numbers: &[u32]) -> io::Result<Self> {
        let mut rows = Vec::new();
        reader::for_each_deferred(tables, topic, |tp, address, row| {
            if row.state.waiting().is_some() && numbers.binary_search(&tp.partition).is_ok() {
                let turn = if let DeferredState::Committed { position } = row.state {
                    Turn::Committed(position)
                } else {
                    Turn::Waiting
                };
                rows.push((turn, tp.partition, address));
            }
        })?;
        rows.sort_unstable_by_key(|(turn, _, address)| std::cmp::Reverse((*turn, *address)));
        Ok(Self { topic, rows })
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The next rows, whose batches take about `bytes_max`. Empty at the end. A parked message is checked again at `now`.
    pub(super) fn next_window(
        &mut self,
        tables: &dyn TableReader,
        bytes_max: usize,
        now: TimestampMs,
    ) -> io::Result<Vec<PendingRow>> {
        let mut window = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some((_, partition, address)) = self.rows.pop()
        {
            let tp = TopicPartition { topic: self.topic, partition };
            let row = reader::deferred(tables, tp, address)?.expect("a checkpoint does not change");
            let deferred = match row.state {
                DeferredState::Delayed { deliver_at } => Some((DeferredReason::Delayed, deliver_at)),
                DeferredState::Half { check_at, .. } => Some((DeferredReason::Half, check_at)),
                DeferredState::ParkedHalf { .. } => Some((DeferredReason::Half, now)),
                DeferredState::Prepared { id, check_at, .. } => {
                    let Some(PreparedIdRow::InDoubt { checksum, .. }) = reader::prepared_id(tables, tp, id)? else {
                        return Err(io::Error::other(format!("the backup lacks the id of a prepared record of {tp}")));
                    };
                    Some((DeferredReason::CheckBack(id, Step::Prepare { checksum }), check_at.unwrap_or(now)))
                }
                DeferredState::Committed { .. } => None,
                DeferredState::Visible { .. } | DeferredState::RolledBack { .. } => {
                    unreachable!("the message is pending")
                }
            };
            bytes += row.size_bytes as usize + ROW_BYTES;
            let deferred = deferred.map(|(reason, time)| Deferred { reason, time });
            window.push(PendingRow { stored: StoredBatch::of_deferred(tp, address.index, &row), deferred });
        }
        Ok(window)
    }
}

/// Numbers the messages of each partition.
pub(super) struct Sequences {
    producer: ProducerIdentity,
    next: BTreeMap<u32, i32>,
}

impl Sequences {
    pub(super) fn new(producer: ProducerIdentity) -> Self {
        Self { producer, next: BTreeMap::new() }
    }

    /// The next message of a partition, with the only record of `batch`.
    pub(super) fn message(
        &mut self,
        number: u32,
        batch: &RecordBatch,
        deferred: Option<Deferred>,
    ) -> io::Result<PendingMessage> {
        let next = self.next.entry(number).or_default();
        let sequence = *next;
        *next += 1;
        let codec = batch.view().compression().map_err(io::Error::other)?;
        let mut builder =
            BatchBuilder::new().compression(codec).producer(self.producer.id, self.producer.epoch, sequence);
        for record in batch.records(limits::KAFKA_FRAME_BYTES_MAX).map_err(io::Error::other)? {
            let record = record.map_err(io::Error::other)?;
            builder
                .push_with_headers(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers)
                .map_err(io::Error::other)?;
        }
        Ok(PendingMessage { sequence, deferred, batch: builder.build().map_err(io::Error::other)?.into_bytes() })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingMessage {
    pub(super) sequence: i32,
    deferred: Option<Deferred>,
    #[serde(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
    batch: Bytes,
}

impl Target {
    /// Stores consecutive messages of a partition, except those that it has.
    pub(super) async fn append_pending(
        &self,
        number: u32,
        producer: ProducerId,
        mut rest: &[PendingMessage],
    ) -> Result<(), BackupError> {
        let partition = TopicPartition { topic: self.topic, partition: number };
        let mut backoff = Backoff::until(deadline(RETRY_TIME));
        let mut is_known = false;
        while !rest.is_empty() {
            let group = self.host_of(partition)?;
            if !is_known {
                let next = self.query(number, |partition| FindSequence(partition, producer)).await?;
                rest = &rest[rest.partition_point(|message| message.sequence < next)..];
            }
            let mut bytes = 0;
            let fits = |message: &&PendingMessage| {
                let before = bytes;
                bytes += message.batch.len() + ROW_BYTES;
                before < CALL_BYTES
            };
            let messages: Vec<_> = rest.iter().take_while(fits).cloned().collect();
            let count = messages.len();
            let result = self
                .partitions
                .replicas
                .cluster
                .calls()
                .call_leader_once(group, AppendPending { partition, messages })
                .await;
            is_known = result.is_ok();
            match result {
                Ok(()) => (rest, backoff) = (&rest[count..], Backoff::until(deadline(RETRY_TIME))),
                Err(error) if matches!(error, BrokerError::InvalidRecord(_)) || !backoff.wait().await => {
                    return Err(BackupError::Failed(format!("partition {number} cannot be written: {error}")));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct AppendPending {
    partition: TopicPartition,
    messages: Vec<PendingMessage>,
}

impl Call for AppendPending {
    const NAME: &'static str = "bucket.append_pending";
    type Service = PartitionService;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(ATTEMPT_TIMEOUT).with_traffic(Traffic::Messages)
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        // An unsettled location has the strictest durability.
        let location = PartitionLocation { is_settled: false, ..service.metadata.locate_by_id(self.partition)? };
        let location = location.check_write(Writer::Broker)?;
        let replica = service.replicas.get(location.group)?;
        let mut responses = Vec::new();
        for PendingMessage { deferred, batch, .. } in self.messages {
            let batch = validate_batch(service, &replica, batch, &ValidationRules::default())?;
            let part = Part {
                // A light message queue belongs to no topic, so its consumers would get the messages twice.
                light_flags: light_flags::of_message(&location, &batch, false)?,
                batch,
                deferred,
                split_position: deferred.map(|_| 0),
                batch_steps: deferred
                    .and_then(|deferred| deferred.step())
                    .map(|step| Arc::new(BatchSteps::new(vec![Some(step)]))),
                is_pipelined: !responses.is_empty(),
            };
            responses.push(submit_batch(&location, &replica, part, Acks::All { timeout: ATTEMPT_TIMEOUT })?);
        }
        let deadline = deadline(ATTEMPT_TIMEOUT);
        for response in responses {
            service.confirm(wait(&replica, response, deadline).await?.stored())?;
        }
        Ok(())
    }
}

/// Returns the next sequence of a producer in a partition, with every acknowledged batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FindSequence(TopicPartition, ProducerId);

impl LeaderQuery for FindSequence {
    const NAME: &'static str = "bucket.find_restored_sequence";
    type Response = i32;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<i32> {
        leader.apply_log().await?;
        Ok(reader::producer(&*leader.replica.tables(), self.0, self.1)?.map_or(0, |row| row.last_sequence() + 1))
    }
}
