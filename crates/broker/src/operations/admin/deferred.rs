//! The listing of half and delayed messages, and an administrator's decision on a half message, from any node.

use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_node::blocking;
use duolog_types::{NodeId, TimestampMs};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{Admin, Selection};
use crate::deferred::end_transaction::Resolution;
use crate::deferred::{DeferredService, Delayed, Transaction, TransactionState};
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::message::fields::MessageFields;
use crate::operations::Operations;

/// A half message without its content.
#[derive(Serialize, Deserialize)]
pub struct HalfSummary {
    /// Its handle.
    pub handle: DeferredHandle,
    /// The topic's name.
    pub topic: String,
    /// Its state.
    pub state: TransactionState,
    /// See [`Transaction::prepare_id`].
    pub prepare_id: Option<String>,
    /// Its id.
    pub message_id: String,
    /// Creation time at the producer.
    pub born: TimestampMs,
}

impl HalfSummary {
    /// Leaves out the content.
    #[must_use]
    pub fn of(half: &Transaction) -> Self {
        let (MessageFields { message_id, born, .. }, _) =
            MessageFields::parse(&half.record, half.handle.partition, false);
        let prepare_id = half.prepare_id().map(str::to_owned);
        Self { handle: half.handle, topic: half.topic.clone(), state: half.state, prepare_id, message_id, born }
    }
}

/// A delayed message without its content.
#[derive(Serialize, Deserialize)]
pub struct DelayedSummary {
    /// The topic's name.
    pub topic: String,
    /// Its partition.
    pub partition: u32,
    /// Its id.
    pub message_id: String,
    /// Its keys.
    pub keys: Vec<String>,
    /// Its tag.
    pub tag: Option<String>,
    /// Creation time at the producer.
    pub born: TimestampMs,
    /// When it becomes visible.
    pub deliver_at: TimestampMs,
    /// The size of its value.
    pub value_bytes: u64,
}

impl DelayedSummary {
    fn of(Delayed { topic, partition, deliver_at, record }: Delayed) -> Self {
        let (MessageFields { message_id, keys, tag, born, .. }, _) = MessageFields::parse(&record, partition, false);
        let value_bytes = record.value.map_or(0, |value| value.len() as u64);
        Self { topic, partition: partition.partition, message_id, keys, tag, born, deliver_at, value_bytes }
    }
}

/// Runs [`DeferredService::transaction`] at the leader.
pub fn describe_half(
    operations: &Operations,
    handle: DeferredHandle,
) -> BoxFuture<'_, ItemResult<Option<Transaction>>> {
    operations.calls().call_at(move || leader(operations, handle), DescribeHalf(handle))
}

/// Runs [`DeferredService::decide`] at the leader.
pub fn end_half(
    operations: &Operations,
    handle: DeferredHandle,
    resolution: Resolution,
) -> BoxFuture<'_, ItemResult<()>> {
    operations.calls().call_at(move || leader(operations, handle), EndHalf(handle, resolution))
}

/// Runs [`DeferredService::resume_checks`] at the leader.
pub fn resume_half(operations: &Operations, handle: DeferredHandle) -> BoxFuture<'_, ItemResult<()>> {
    operations.calls().call_at(move || leader(operations, handle), ResumeHalf(handle))
}

fn leader(operations: &Operations, handle: DeferredHandle) -> ItemResult<NodeId> {
    operations.metadata().leader(handle.partition)?.ok_or(BrokerError::LeaderNotAvailable)
}

/// Each message is read from the disk.
fn list_options(selection: &Selection) -> CallOptions {
    CallOptions::idempotent(Duration::from_millis(1_000 + selection.limit as u64))
}

/// Reads on another thread. The caller's task may also wait for other nodes, and for its timeout.
async fn read<T: Send + 'static>(
    operations: &Operations,
    read: impl FnOnce(&DeferredService) -> ItemResult<T> + Send + 'static,
) -> ItemResult<T> {
    let service = operations.deferred().clone();
    blocking(move || Ok(read(&service))).await.map_err(BrokerError::storage_failed)?
}

/// Lists the half messages of the partitions that a node leads.
#[derive(Serialize, Deserialize)]
pub struct ListHalf(pub Selection);

impl Call for ListHalf {
    const NAME: &'static str = "admin.list_half";
    type Service = Admin;
    type Response = Vec<HalfSummary>;

    fn options(&self) -> CallOptions {
        list_options(&self.0)
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        read(operations, move |service| service.transactions(self.0.topic.as_deref(), self.0.limit, HalfSummary::of))
            .await
    }
}

/// Lists the next delayed messages of the partitions that a node leads.
#[derive(Serialize, Deserialize)]
pub struct ListDelayed(pub Selection);

impl Call for ListDelayed {
    const NAME: &'static str = "admin.list_delayed";
    type Service = Admin;
    type Response = Vec<DelayedSummary>;

    fn options(&self) -> CallOptions {
        list_options(&self.0)
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        read(operations, move |service| service.delayed(self.0.topic.as_deref(), self.0.limit, DelayedSummary::of))
            .await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct DescribeHalf(DeferredHandle);

impl Call for DescribeHalf {
    const NAME: &'static str = "admin.describe_half";
    type Service = Admin;
    type Response = Option<Transaction>;

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        read(operations, move |service| service.transaction(self.0)).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EndHalf(DeferredHandle, Resolution);

impl Call for EndHalf {
    const NAME: &'static str = "admin.end_half";
    type Service = Admin;
    type Response = ();

    fn options(&self) -> CallOptions {
        Admin::CHANGE
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        operations.deferred().decide(self.0, self.1).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ResumeHalf(DeferredHandle);

impl Call for ResumeHalf {
    const NAME: &'static str = "admin.resume_half";
    type Service = Admin;
    type Response = ();

    fn options(&self) -> CallOptions {
        Admin::CHANGE
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        operations.deferred().resume_checks(self.0).await
    }
}
