//! [`MessageApi`] of the broker: single messages for the RocketMQ front end.

use bytes::Bytes;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId, Offset, TopicId, TopicPartition};
use futures_util::FutureExt;
use tokio::sync::mpsc;

use crate::api::messages::{
    Call, CallError, CallService, ConnectionId, Consumer, DeferredHandle, DeliveredMessage, MessageApi, Pull, Pulled,
    ReceiptHandle, Receive, Resolution, SendMessage, Sent, TopicHead, TransactionCheck,
};
use crate::api::{ItemResult, TopicRef};
use crate::node::broker::Broker;
use crate::pop::trace::TraceKind;
use crate::{deferred, pop};

impl MessageApi for Broker {
    fn topic_head(&self, topic: &TopicRef) -> ItemResult<TopicHead> {
        let catalog = self.0.metadata.catalog();
        Ok(self.0.metadata.retriable_if_loading(&catalog, catalog.find(topic))?.head())
    }

    fn leader(&self, partition: TopicPartition) -> ItemResult<Option<NodeId>> {
        let number = i32::try_from(partition.partition).unwrap_or(i32::MAX);
        let location = self.0.metadata.locate(&TopicRef::Id(partition.topic), number)?;
        Ok(self.0.replicas.get(location.group).ok().and_then(|replica| replica.leadership().leader))
    }

    fn own_partition(&self, topic: TopicId, turn: u32) -> Option<u32> {
        let catalog = self.0.metadata.catalog();
        let hosts = &catalog.by_id(topic)?.row.partitions;
        let is_led =
            |group: &&BrokerGroupId| self.0.replicas.get(**group).is_ok_and(|replica| replica.leadership().is_self);
        let led: Vec<BrokerGroupId> = catalog.data_groups.iter().filter(is_led).copied().collect();
        let own = || hosts.iter().zip(0_u32..).filter(|(group, _)| led.contains(group)).map(|(_, partition)| partition);
        let count = own().count();
        (count > 0).then(|| own().nth(turn as usize % count))?
    }

    async fn send_messages(&self, messages: Vec<SendMessage>, timeout_ms: i32) -> Vec<ItemResult<Sent>> {
        deferred::send(&self.0.deferred, messages, timeout_ms).await
    }

    async fn receive(&self, request: Receive) -> ItemResult<Vec<DeliveredMessage>> {
        let Consumer { group, client_id, .. } = request.consumer.clone();
        let delivered = pop::receive(&self.0.pop, request).await?;
        for message in &delivered {
            let fate = || TraceKind::Delivered { client_id: client_id.clone(), attempt: message.attempt };
            self.0.pop.trace(&group, (message.partition, message.record.offset), fate);
        }
        Ok(delivered)
    }

    async fn pull(&self, request: Pull) -> ItemResult<Pulled> {
        pop::pull(&self.0.pop, request).await
    }

    async fn missed_from(&self, group: GroupId, partition: TopicPartition) -> ItemResult<Option<Offset>> {
        pop::missed_from(&self.0.pop, &group, partition).await
    }

    async fn acknowledge(&self, consumer: Consumer, receipts: Vec<ReceiptHandle>) -> Vec<ItemResult<()>> {
        let results = pop::acknowledge(&self.0.pop, &self.0.metadata.group_of(&consumer), &receipts).await;
        for (receipt, _) in receipts.iter().zip(&results).filter(|(_, result)| result.is_ok()) {
            let fate = || TraceKind::Acknowledged { client_id: consumer.client_id.clone() };
            self.0.pop.trace(&consumer.group, (receipt.partition, receipt.offset), fate);
        }
        results
    }

    async fn attempts(&self, consumer: Consumer, receipt: ReceiptHandle) -> ItemResult<u32> {
        pop::attempts(&self.0.pop, &self.0.metadata.group_of(&consumer), receipt).await
    }

    fn change_invisible(
        &self,
        consumer: Consumer,
        receipt: ReceiptHandle,
        invisible_ms: u64,
    ) -> impl Future<Output = ItemResult<ReceiptHandle>> {
        async move {
pop::change_invisible(&self.0.pop, &self.0.metadata.group_of(&consumer), receipt, invisible_ms).await
}.boxed()
    }

    fn suspend(
        &self,
        consumer: Consumer,
        receipt: ReceiptHandle,
        invisible_ms: u64,
    ) -> impl Future<Output = ItemResult<ReceiptHandle>> {
        async move { pop::suspend(&self.0.pop, &self.0.metadata.group_of(&consumer), receipt, invisible_ms).await }
            .boxed()
    }

    fn release_message(
        &self,
        consumer: Consumer,
        receipt: ReceiptHandle,
    ) -> impl Future<Output = ItemResult<ReceiptHandle>> {
        async move { pop::release_message(&self.0.pop, &self.0.metadata.group_of(&consumer), receipt).await }.boxed()
    }

    fn dead_letter(&self, consumer: Consumer, receipt: ReceiptHandle) -> impl Future<Output = ItemResult<()>> {
        async move { pop::dead_letter(&self.0.pop, &self.0.metadata.group_of(&consumer), receipt).await }.boxed()
    }

    async fn renew(&self, client_id: &str, connection: ConnectionId) {
        pop::renew(&self.0.pop, client_id, connection).await;
    }

    async fn release(&self, client_id: &str) {
        pop::release(&self.0.pop, client_id).await;
    }

    fn end_transaction(&self, handle: DeferredHandle, resolution: Resolution) -> impl Future<Output = ItemResult<()>> {
        deferred::end_transaction(&self.0.deferred, handle, resolution).boxed()
    }

    async fn wait_for_half_messages(&self) {
        deferred::wait_for_half_messages(&self.0.deferred).await;
    }

    fn due_checks(&self) -> impl Future<Output = Vec<TransactionCheck>> {
        deferred::due_checks(&self.0.deferred).boxed()
    }

    fn record_checks(&self, checks: Vec<(DeferredHandle, u32)>) -> impl Future<Output = ()> {
        async move {
            deferred::record_checks(&self.0.deferred, &checks).await;
        }
        .boxed()
    }

    async fn call_node(&self, node: NodeId, service: CallService, payload: Bytes) -> Result<Bytes, CallError> {
        self.0.replicas.cluster.call_node(node, service, payload).await
    }

    fn node_calls(&self, service: CallService) -> mpsc::Receiver<Call> {
        self.0.replicas.cluster.node_calls(service)
    }

    fn recall(&self, handle: DeferredHandle) -> impl Future<Output = ItemResult<()>> {
        deferred::recall(&self.0.deferred, handle).boxed()
    }
}
