//! The application at the source. Its input topic, its transactional id and its consumer group have the same name.
//!
//! It processes its own input at least once: it writes to an output topic with one partition, and then commits the input.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use duolog_record::{BatchBuilder, Compression};
use duolog_simulator::Random;
use duolog_types::TransactionOutcome;
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use tokio::time::sleep;

use super::{Operator, PARTITIONS};
use crate::cluster::kafka::{Failure, check, text};
use crate::workload::wall_now;

/// What the application knows of a partition.
#[derive(Default)]
pub struct Written {
    /// The offset after the last committed record that was acknowledged.
    pub end: i64,
    /// The offsets that the group has tried to commit.
    pub commits: BTreeSet<i64>,
    /// The base offsets of the batches whose transactions it has not tried to commit.
    pub uncommitted: BTreeSet<i64>,
    /// By the base offset of an input batch, that of its acknowledged output.
    pub outputs: BTreeMap<i64, i64>,
}

pub(super) struct Writer<'a> {
    pub operator: &'a Operator,
    pub name: &'a str,
    pub output: &'a str,
    /// Whether its transactions hold back the mirror of the output instead of that of the input.
    pub holds_output: bool,
    pub written: &'a [RefCell<Written>],
    pub random: Random,
}

impl Writer<'_> {
    pub async fn step(&mut self) {
        sleep(self.random.ms(0..200)).await;
        let partition = self.random.below(PARTITIONS.len() as u64) as i32;
        // The source's log shows the outcome of a failed write. A transaction that stays open times out.
        let _ = if self.random.one_in(3) { self.transact(partition).await } else { self.write(partition).await };
    }

    /// One to three records in any codec, and their number.
    fn batch(&mut self, builder: BatchBuilder) -> (Bytes, i64) {
        let mut builder = builder.compression(Compression::ALL[self.random.below(5) as usize]);
        let count = self.random.within(1..4) as i64;
        for _ in 0..count {
            let value = self.operator.clients.number().to_string();
            builder.push(wall_now(), None, Some(value.as_bytes())).expect("a small record");
        }
        (builder.build().expect("a small batch").into_bytes(), count)
    }

    /// Writes a batch and its output, and commits an offset within the batch or at its end.
    async fn write(&mut self, partition: i32) -> Result<(), Failure> {
        let (records, count) = self.batch(BatchBuilder::new());
        let (source, written) = (&self.operator.source, &self.written[partition as usize]);
        let end = source.retry_produce(&mut 0, self.name, partition, records).await?.0 + count;
        let offset = end - self.random.below(2) as i64;
        written.borrow_mut().end = end;
        let (output, _) = self.batch(BatchBuilder::new());
        let output_offset = source.retry_produce(&mut 0, self.output, 0, output).await?;
        written.borrow_mut().outputs.insert(end - count, output_offset.0);
        written.borrow_mut().commits.insert(offset);
        let commit =
            OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(text(self.name)).with_partitions(vec![commit]);
        let request = OffsetCommitRequest::default().with_group_id(text(self.name)).with_topics(vec![topic]);
        let send = async |node| check(source.call(node, 8, &request).await?.topics[0].partitions[0].error_code);
        source.retry_request(&mut 0, send).await
    }

    /// A plain write follows within the transaction, so the group's offset or its output is beyond what the link may copy.
    async fn transact(&mut self, partition: i32) -> Result<(), Failure> {
        let Self { operator, name, written, holds_output, .. } = *self;
        let (source, written, mut coordinator) = (&operator.source, &written[partition as usize], 0);
        let init = async |node| source.init_transactions(node, name, 3_000, None).await;
        let producer = source.retry_request(&mut coordinator, init).await?;
        let (records, _) = self.batch(producer.batch_builder(0));
        let (topic, number) = if holds_output { (self.output, 0) } else { (name, partition) };
        let base_offset =
            source.retry_request(&mut 0, async |node| producer.produce(node, topic, number, &records).await).await?.0;
        written.borrow_mut().uncommitted.extend((!holds_output).then_some(base_offset));
        self.write(partition).await?;
        sleep(self.random.ms(if holds_output { 500..2_000 } else { 0..700 })).await;
        let outcome = match self.random.below(5) {
            0 => return Ok(()),
            1 | 2 => TransactionOutcome::Abort,
            _ => {
                written.borrow_mut().uncommitted.retain(|offset| holds_output || *offset != base_offset);
                TransactionOutcome::Commit
            }
        };
        source.retry_request(&mut coordinator, async |node| producer.end(node, outcome).await).await.map(drop)
    }
}
