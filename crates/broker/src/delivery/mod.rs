//! Consumption whose progress the leader tracks per message: pop, lite topics and share groups. Also the queue locks.
//!
//! ```text
//!  receive ─▶ lock the queue ─▶ due again, then new records ─▶ delivery ─▶ PopUpdate ─▶ proposer ─▶ Raft ─▶ response
//!               (group, partition)   read from the log                    (in order)    coalesces    when applied
//! ```
//!
//! A consumer gets a message only after its delivery is committed. A leader failure therefore loses no delivery, and a
//! deposed leader delivers nothing.
//!
//! This file holds the service. Each folder imports only those before it: `queue`, `lite`, `pop`, `share`.

pub(crate) mod lite;
pub(crate) mod locks;
pub(crate) mod pop;
pub(crate) mod queue;
pub(crate) mod share;

use std::sync::Arc;
use std::time::Duration;

use duolog_record::Record;
use duolog_types::{Offset, TimestampMs, TopicPartition};
use tokio::time::Instant;

use crate::config::Settings;
use crate::controller::Controller;
use crate::error::BrokerError;
use crate::message::ReceiptHandle;
use crate::metadata::cache::MetadataCache;
use crate::partition::PartitionService;
use crate::replica::manager::ReplicaManager;

pub(crate) use lite::{FindLightCommits, LiteSubscriptions, overdue_lite_topics, trim_light_queues};
pub(crate) use pop::offset_sync::idle_consumers;
pub(crate) use queue::start_position::FindStarts;

/// A message that was delivered.
#[derive(Debug, Clone)]
pub struct DeliveredMessage {
    /// Its partition.
    pub partition: TopicPartition,
    /// The record, with its offset.
    pub record: Record,
    /// How many times it was delivered, from 1.
    pub attempt: u32,
    /// The receipt handle of this delivery.
    pub receipt: ReceiptHandle,
    /// Its offset within its lite topic, if the group is bound to the parent and the lite topic has not expired.
    pub lite_offset: Option<Offset>,
}

/// The service that delivers single messages to consumer groups.
#[derive(Clone)]
pub struct PopService {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) controller: Controller,
    pub(crate) partitions: PartitionService,
    pub(crate) lite: Arc<LiteSubscriptions>,
    pub(crate) share_sessions: Arc<share::Sessions>,
    pub(crate) traces: Arc<pop::trace::Traces>,
    pub(crate) settings: Arc<Settings>,
}

impl PopService {
    /// Ends the subscriptions of silent lite consumers. Every node has them all, so this is a task of the node.
    pub(crate) async fn expire_subscriptions(self) {
        loop {
            tokio::time::sleep(self.settings.consumer_offset_interval).await;
            self.lite.expire(Instant::now());
        }
    }

    /// The cluster time in `ms` milliseconds.
    fn after(&self, ms: u64) -> TimestampMs {
        self.replicas.clock().now() + Duration::from_millis(ms)
    }
}

fn bad_receipt() -> BrokerError {
    BrokerError::InvalidReceipt(
        "the receipt is no longer valid: the message was redelivered or has a newer receipt".to_owned(),
    )
}
