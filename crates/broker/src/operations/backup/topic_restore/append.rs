//! Appends restored batches at the partitions' leaders.
//!
//! A batch has its old offsets, and is accepted only at the log end. So a retry neither duplicates nor reorders records.

use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_leader::sequencer::{Item, MirrorItem};
use duolog_node::Backoff;
use duolog_raft::transport::dialer::Traffic;
use duolog_record::RecordBatch;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::RETRY_TIME;
use crate::bucket::BackupError;
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::log_start::{self, Start};
use crate::partition::append::{read_bytes, write_bytes};
use crate::partition::leader_query::{self, Leader, LeaderQuery};
use crate::partition::produce::{check_writable, submit, wait};
use crate::partition::{PartitionService, light_flags};

pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The new topic.
pub(super) struct Target {
    pub(super) partitions: PartitionService,
    pub(super) topic: TopicId,
    /// The end offsets that an interrupted job has left, by partition number. Empty for a new topic.
    pub(super) ends: Vec<Offset>,
}

impl Target {
    /// Reads how far an interrupted job has written.
    pub(super) async fn find_ends(&mut self, partitions: usize) -> ItemResult<()> {
        for number in 0..partitions as u32 {
            let end = self.query(number, FindEnd).await?;
            self.ends.push(end);
        }
        Ok(())
    }

    /// Appends a batch at its own offsets, unless the partition has it.
    pub(super) async fn append(&self, number: u32, batch: &RecordBatch) -> Result<(), BackupError> {
        if self.ends.get(number as usize).is_some_and(|end| batch.end_offset() <= *end) {
            return Ok(());
        }
        let partition = TopicPartition { topic: self.topic, partition: number };
        let mut backoff = Backoff::until(deadline(RETRY_TIME));
        loop {
            let group = self.host_of(partition)?;
            let call = AppendRestored { partition, batch: batch.bytes().clone() };
            let Err(error) = self.partitions.replicas.cluster.calls().call_leader_once(group, call).await else {
                return Ok(());
            };
            // This attempt or an earlier one may have been stored.
            let expected = batch.view().base_offset();
            match self.query(number, FindEnd).await {
                Ok(end) if end == batch.end_offset() => return Ok(()),
                Ok(end) if end != expected => {
                    return Err(BackupError::Failed(format!(
                        "partition {number} ends at offset {end}, expected {expected}: do not alter a topic during its restore"
                    )));
                }
                Ok(_) | Err(_) => {}
            }
            // Even an unknown topic is transient, because the leader's catalog may lag.
            if matches!(error, BrokerError::InvalidRecord(_)) || !backoff.wait().await {
                return Err(BackupError::Failed(format!("partition {number} cannot be written: {error}")));
            }
        }
    }

    /// Moves the log start of a partition, which has the offsets below `start` as empty batches.
    pub(super) async fn set_start(&self, number: u32, start: Offset) -> ItemResult<()> {
        if start == Offset(0) {
            return Ok(());
        }
        self.query(number, |partition| SetStart(partition, start)).await
    }

    pub(super) fn host_of(&self, partition: TopicPartition) -> Result<BrokerGroupId, BackupError> {
        self.partitions
            .metadata
            .host_of(partition)
            .map_err(|_| BackupError::Failed("the restore was cancelled".to_owned()))
    }

    pub(super) async fn query<Q: LeaderQuery>(
        &self,
        number: u32,
        query: impl Fn(TopicPartition) -> Q + Sync,
    ) -> ItemResult<Q::Response> {
        let partition = TopicPartition { topic: self.topic, partition: number };
        let PartitionService { replicas, metadata, .. } = &self.partitions;
        let query = |_: &[usize]| query(partition);
        leader_query::ask_hosts(replicas, metadata, &[partition], &query, deadline(RETRY_TIME)).await.remove(0).1
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct AppendRestored {
    partition: TopicPartition,
    #[serde(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
    batch: Bytes,
}

impl Call for AppendRestored {
    const NAME: &'static str = "bucket.append_restored";
    type Service = PartitionService;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(ATTEMPT_TIMEOUT).with_traffic(Traffic::Messages)
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let Self { partition, batch } = self;
        let location = service.metadata.locate_by_id(partition)?;
        let replica = service.replicas.get(location.group)?;
        check_writable(service, &replica)?;
        let batch = RecordBatch::parse(batch).and_then(|batch| batch.check_crc().map(|()| batch));
        let batch = batch.map_err(|error| BrokerError::CorruptMessage(error.to_string()))?;
        let size_bytes = batch.size_bytes();
        let item = MirrorItem {
            waiter: replica.inbox().waiter(),
            partition,
            // A light message queue belongs to no topic, so its consumers would get the messages twice.
            light_flags: light_flags::of_message(&location, &batch, false)?,
            batches: vec![batch],
            arrival: replica.clock().now(),
            is_restored: true,
        };
        let response = submit(&replica, Item::Mirror(item), size_bytes)?;
        let sequenced = wait(&replica, response, deadline(ATTEMPT_TIMEOUT)).await?;
        service.confirm(sequenced.stored()).map(drop)
    }
}

/// Returns the end offset of a partition, with every acknowledged batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FindEnd(TopicPartition);

impl LeaderQuery for FindEnd {
    const NAME: &'static str = "bucket.find_restored_end";
    type Response = Offset;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Offset> {
        leader.apply_log().await?;
        let end = reader::log_end(&*leader.replica.tables(), self.0)?;
        Ok(end.unwrap_or(Offset(0)))
    }
}

/// Advances the log start of a partition. It is idempotent.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SetStart(TopicPartition, Offset);

impl LeaderQuery for SetStart {
    const NAME: &'static str = "bucket.set_restored_start";
    type Response = ();

    async fn read(self, leader: &Leader<'_>) -> ItemResult<()> {
        leader.apply_log().await?;
        let has_advanced = log_start::advance_all(&leader.term, Start::Log, vec![(self.0, self.1)]).await;
        if has_advanced { Ok(()) } else { Err(leader.replica.not_leader()) }
    }
}
