//! The replay of saved records.
//!
//! Each replay is a new idempotent producer with one batch in flight per partition, so its own retries duplicate nothing.
//! It does duplicate what the original producer has sent again. The report refuses a second replay into the original topic.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_node::Backoff;
use duolog_record::{BatchBuilder, BuildError, RecordBatch};
use duolog_state::command::LossCommand;
use duolog_state::rows::Replay;
use duolog_state::{Response, sequence};
use duolog_types::events::Event;
use duolog_types::{ProducerIdentity, TimestampMs, TopicId, TopicPartition};
use futures_util::future::{BoxFuture, join_all};

use super::LossService;
use super::records::{LossCursor, LostKind, LostRecord};
use super::report::{LossReport, TopicLoss};
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::{TopicRef, Writer};
use crate::partition::append::append_delayed;

/// A batch ends with the record that reaches this size.
const BATCH_BYTES: usize = 256 << 10;
/// The partitions that are written at a time.
const PARTITIONS_MAX: usize = 32;
const RETRY_TIME: Duration = Duration::from_secs(30);

/// What a replay has done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplayCounts {
    /// The records that are committed in the target.
    pub written: u64,
    /// The half messages and transactional records. They are skipped, because their outcome is unknown.
    pub undecided: u64,
    /// The records that are too large to decompress.
    pub oversized: u64,
}

/// A batch, and its delivery time if it is a delayed message.
type Piece<B = RecordBatch> = (B, Option<TimestampMs>);

impl LossService {
    /// Writes the saved records of the topics in `report` to the partitions of `target` with the same numbers, as `sync/sync`.
    /// A delayed message keeps its delivery time only in its own topic. The report and the event history record the replay.
    ///
    /// # Errors
    /// `PolicyViolation` if producers may not write the target, or without `may_repeat` if it has had a replay. After another
    /// error, more than `counts` may be written.
    pub fn replay<'a>(
        &'a self,
        report: &'a LossReport,
        target: TopicId,
        may_repeat: bool,
        counts: &'a mut ReplayCounts,
    ) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(async move {
            self.check_target(report, target)?;
            let producer = self.controller.init_producer_id().await?;
            let is_original = report.topics.iter().any(|topic| topic.id == target);
            let replay = Replay {
                producer: producer.id,
                is_original,
                at: self.partitions.replicas.clock().now(),
                records: None,
            };
            self.put_replay(report, replay, may_repeat).await?;
            let result = self.write_records(report, target, producer, counts).await;
            if counts.written > 0 {
                let event = Event::LossReplayed { id: report.id, records: counts.written, is_original };
                self.partitions.replicas.record(&event);
            }
            result?;
            // The records are written. Without this, the report only shows the replay as unfinished.
            let _ = self.put_replay(report, Replay { records: Some(counts.written), ..replay }, may_repeat).await;
            Ok(())
        })
    }

    async fn put_replay(&self, report: &LossReport, replay: Replay, may_repeat: bool) -> ItemResult<()> {
        let id = report.id;
        for TopicLoss { id: topic, name, .. } in report.topics.iter().filter(|_| self.records_replays(id)) {
            let command = LossCommand::PutReplay { term: id.term, topic: *topic, replay, may_repeat };
            match self.propose(id.group, command).await? {
                Response::Ok => {}
                Response::Unchanged => {
                    return Err(BrokerError::PolicyViolation(format!(
                        "topic {name} has had a replay of loss report {id}, so another would store its records twice: see \
                         `duolog loss show {id}`, and add --again if you want that"
                    )));
                }
                other => return Err(BrokerError::InvalidRequest(other.to_string())),
            }
        }
        Ok(())
    }

    async fn write_records(
        &self,
        report: &LossReport,
        target: TopicId,
        producer: ProducerIdentity,
        counts: &mut ReplayCounts,
    ) -> ItemResult<()> {
        let mut batcher = Batcher { target, producer, sequences: BTreeMap::new() };
        let mut next = Some(LossCursor::default());
        while let Some(from) = next {
            let page = self.read_records(report, from).await?;
            next = page.next;
            counts.oversized += page.oversized;
            let built = batcher.build(page.records, self.partitions.replicas.clock().now(), counts);
            let built = built.map_err(|error| BrokerError::InvalidRecord(error.to_string()))?;
            for chunk in built.chunks(PARTITIONS_MAX) {
                let writes: Vec<_> = chunk.iter().map(|(partition, pieces)| self.write(*partition, pieces)).collect();
                let results = join_all(writes).await;
                counts.written += results.iter().flatten().sum::<u64>();
                results.into_iter().try_for_each(|result| result.map(drop))?;
            }
        }
        Ok(())
    }

    /// The broker's own appends ignore a topic's permission, but a replay must not.
    fn check_target(&self, report: &LossReport, target: TopicId) -> ItemResult<()> {
        let catalog = self.partitions.metadata.catalog();
        for lost in report.topics.iter().flat_map(|topic| &topic.partitions).filter(|lost| lost.discarded.is_some()) {
            catalog.partition(&TopicRef::Id(target), lost.partition.cast_signed())?.check_write(Writer::Kafka)?;
        }
        Ok(())
    }

    /// Returns the number of records.
    async fn write(&self, partition: TopicPartition, pieces: &[Piece]) -> ItemResult<u64> {
        let mut written = 0;
        for (batch, deliver_at) in pieces {
            let mut backoff = Backoff::until(deadline(RETRY_TIME));
            while let Err(error) = append_delayed(&self.partitions, partition, batch.bytes().clone(), *deliver_at).await
            {
                // Even an unknown topic is transient, because the leader's catalog may lag.
                if matches!(error, BrokerError::InvalidRecord(_) | BrokerError::PolicyViolation(_))
                    || !backoff.wait().await
                {
                    return Err(error);
                }
            }
            written += batch.view().record_count() as u64;
        }
        Ok(written)
    }
}

/// Builds the batches of one replay.
struct Batcher {
    target: TopicId,
    producer: ProducerIdentity,
    /// The next one, by partition.
    sequences: BTreeMap<u32, i32>,
}

impl Batcher {
    fn build(
        &mut self,
        records: Vec<LostRecord>,
        now: TimestampMs,
        counts: &mut ReplayCounts,
    ) -> Result<Vec<(TopicPartition, Vec<Piece>)>, BuildError> {
        let mut builders = BTreeMap::<u32, Vec<Piece<BatchBuilder>>>::new();
        for LostRecord { partition, kind, record, .. } in records {
            let deliver_at = match kind {
                LostKind::Delayed(time) if partition.topic == self.target && time > now => Some(time),
                LostKind::Record | LostKind::Delayed(_) => None,
                LostKind::Half | LostKind::Transactional => {
                    counts.undecided += 1;
                    continue;
                }
            };
            let next = self.sequences.entry(partition.partition).or_default();
            let pieces = builders.entry(partition.partition).or_default();
            let has_room = pieces.last().is_some_and(|(last, time)| time.is_none() && last.size_bytes() < BATCH_BYTES);
            if deliver_at.is_some() || !has_room {
                pieces.push((BatchBuilder::new().producer(self.producer.id, self.producer.epoch, *next), deliver_at));
            }
            let (builder, _) = pieces.last_mut().expect("a piece has room, or was just added");
            builder.push_with_headers(
                record.timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                &record.headers,
            )?;
            *next = sequence::advance(*next, 1);
        }
        let mut built = Vec::new();
        for (partition, pieces) in builders {
            let pieces = pieces.into_iter().map(|(builder, time)| builder.build().map(|batch| (batch, time)));
            built.push((TopicPartition { topic: self.target, partition }, pieces.collect::<Result<Vec<_>, _>>()?));
        }
        Ok(built)
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::Record;
    use duolog_types::{Offset, ProducerEpoch, ProducerId};

    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);
    const NOW: TimestampMs = TimestampMs(100);
    const LATER: TimestampMs = TimestampMs(200);

    /// The first sequence and the delivery time of each batch.
    fn batches(target: TopicId) -> Vec<(i32, Option<TimestampMs>)> {
        let kinds = [
            LostKind::Record,
            LostKind::Half,
            LostKind::Delayed(NOW),
            LostKind::Delayed(LATER),
            LostKind::Transactional,
            LostKind::Record,
        ];
        let record =
            Record { offset: Offset(0), timestamp: NOW, arrival: NOW, key: None, value: None, headers: Vec::new() };
        let partition = TopicPartition { topic: TOPIC, partition: 3 };
        let records = kinds.map(|kind| LostRecord { partition, offset: None, kind, record: record.clone() });
        let producer = ProducerIdentity { id: ProducerId(9), epoch: ProducerEpoch(0) };
        let mut batcher = Batcher { target, producer, sequences: BTreeMap::from([(3, 10)]) };
        let mut counts = ReplayCounts::default();
        let (written, pieces) = batcher.build(records.to_vec(), NOW, &mut counts).unwrap().remove(0);
        assert_eq!(written, TopicPartition { topic: target, partition: 3 });
        assert_eq!((counts.undecided, batcher.sequences[&3]), (2, 14));
        assert!(pieces.iter().all(|(batch, _)| batch.view().producer_id() == ProducerId(9)));
        pieces.iter().map(|(batch, time)| (batch.view().base_sequence(), *time)).collect()
    }

    #[test]
    fn replay_skips_undecided_records_and_keeps_a_delay_only_in_its_topic() {
        assert_eq!(batches(TOPIC), [(10, None), (12, Some(LATER)), (13, None)]);
        assert_eq!(batches(TopicId([2; 16])), [(10, None)]);
    }
}
