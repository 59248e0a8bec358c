//! Message API of the fake brokers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::messages::{
    Call, CallError, CallService, ConnectionId, Consumer, DeferredHandle, DeliveredMessage, Delivery, DeliveryId,
    Filter, MessageApi, Pull, Pulled, ReceiptHandle, Receive, Resolution, SendMessage, Sent, TopicHead,
    TransactionCheck,
};
use duolog_broker::api::{AckLease, BrokerApi, GroupId, ItemResult, TopicRef};
use duolog_types::{BrokerGroupId, NodeId, Offset, Term, TopicId, TopicPartition};
use tokio::sync::{mpsc, oneshot};

use super::{FakeBroker, record_of};

impl MessageApi for FakeBroker {
    fn topic_head(&self, topic: &TopicRef) -> ItemResult<TopicHead> {
        let view = self.view(topic)?;
        Ok(TopicHead {
            id: view.id,
            partitions: u32::try_from(view.partitions.len()).expect("a small number"),
            message_type: view.config.message_type(),
            timestamp_type: view.config.timestamp_type(),
        })
    }

    fn leader(&self, partition: TopicPartition) -> ItemResult<Option<NodeId>> {
        let view = self.view(&TopicRef::Id(partition.topic))?;
        let number = i32::try_from(partition.partition).expect("a small number");
        let unknown = BrokerError::UnknownPartition { topic: view.name.clone(), partition: number };
        view.partitions.get(partition.partition as usize).map(|partition| partition.leader).ok_or(unknown)
    }

    fn own_partition(&self, topic: TopicId, turn: u32) -> Option<u32> {
        let view = self.view(&TopicRef::Id(topic)).ok()?;
        let led = view.partitions.iter().filter(|partition| partition.leader == Some(self.id));
        let led: Vec<u32> = led.map(|partition| partition.partition).collect();
        led.get(turn as usize % led.len().max(1)).copied()
    }

    async fn send_messages(&self, messages: Vec<SendMessage>, _: i32) -> Vec<ItemResult<Sent>> {
        tokio::task::yield_now().await;
        let send = |message: SendMessage| {
            let partition = self.led(&message.topic, message.partition)?;
            let record = record_of(message.batch);
            let mut state = self.state.lock();
            state.taken_by.push(self.id);
            let (offset, handle) = match message.delivery {
                Delivery::Now => (Some(state.store(partition, record)), None),
                Delivery::At(_) | Delivery::OnCommit { .. } => (None, Some(state.hide(partition, record))),
            };
            let lease = (!self.leads.load(Ordering::Relaxed))
                .then_some(AckLease { broker_group: BrokerGroupId(1), term: Term(1) });
            Ok(Sent { partition, offset, handle, lease })
        };
        let results = messages.into_iter().map(send).collect();
        self.changed.notify_waiters();
        results
    }

    async fn receive(&self, request: Receive) -> ItemResult<Vec<DeliveredMessage>> {
        self.state.lock().received.push((self.id, request.clone()));
        if let Filter::Sql(condition) = &request.filter
            && condition.contains('?')
        {
            return Err(BrokerError::InvalidRequest(format!("{condition}: cannot be parsed")));
        }
        let view = self.view(&request.topic)?;
        let wait = async {
            loop {
                let changed = self.changed.notified();
                let wanted = view.partitions.iter().map(|partition| partition.partition as i32);
                let wanted = wanted.filter(|partition| request.partition.is_none_or(|only| only == *partition));
                let led: Vec<ItemResult<TopicPartition>> =
                    wanted.map(|partition| self.led(&request.topic, partition)).collect();
                if led.iter().all(Result::is_err) {
                    return led.into_iter().next().expect("a partition").map(|_| Vec::new());
                }
                let delivered = self.deliver(led.into_iter().flatten(), request.count_max as usize);
                if !delivered.is_empty() {
                    return Ok(delivered);
                }
                changed.await;
            }
        };
        let limit = Duration::from_millis(request.wait_ms_max);
        tokio::time::timeout(limit, wait).await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    async fn pull(&self, request: Pull) -> ItemResult<Pulled> {
        let partition = self.led(&request.topic, request.partition)?;
        let state = self.state.lock();
        let stored = state.stored.get(&partition).map(Vec::as_slice).unwrap_or_default();
        let end = stored.last().map_or(0, |(record, _)| record.offset.0 + 1);
        if request.offset.0 > end {
            return Err(BrokerError::OffsetOutOfRange { found: request.offset.0, start: 0, end_inclusive: end });
        }
        let from = stored.iter().map(|(record, _)| record.clone()).filter(|record| record.offset >= request.offset);
        let records: Vec<_> = from.take(request.count_max as usize).collect();
        let next_offset = records.last().map_or(request.offset, |last| Offset(last.offset.0 + 1));
        Ok(Pulled { partition, records, next_offset, log_start_offset: Offset(0), last_stable_offset: Offset(end) })
    }

    async fn missed_from(&self, group: GroupId, partition: TopicPartition) -> ItemResult<Option<Offset>> {
        let view = self.view(&TopicRef::Id(partition.topic))?;
        let all = (0..).take(view.partitions.len()).map(|number| (TopicRef::Id(view.id), number)).collect();
        let offsets = self.fetch_offsets(group, Some(all)).await?;
        Ok(offsets.iter().any(|offset| offset.committed.is_some()).then_some(Offset(0)))
    }

    async fn acknowledge(&self, _: Consumer, receipts: Vec<ReceiptHandle>) -> Vec<ItemResult<()>> {
        let acknowledge = |receipt: ReceiptHandle| {
            self.take(receipt)?;
            self.state.lock().acknowledged.push(receipt);
            Ok(())
        };
        receipts.into_iter().map(acknowledge).collect()
    }

    async fn attempts(&self, _: Consumer, receipt: ReceiptHandle) -> ItemResult<u32> {
        let state = self.state.lock();
        let found = state.delivered.iter().find(|(delivered, ..)| *delivered == receipt);
        found.map(|(_, _, attempt)| *attempt).ok_or(BrokerError::InvalidReceipt(String::new()))
    }

    async fn change_invisible(&self, _: Consumer, receipt: ReceiptHandle, ms: u64) -> ItemResult<ReceiptHandle> {
        let (_, record, attempt) = self.take(receipt)?;
        let mut state = self.state.lock();
        state.invisible_ms.push(ms);
        if ms == 0 {
            state.stored.entry(receipt.partition).or_default().push((record, attempt));
            drop(state);
            self.changed.notify_waiters();
            return Ok(receipt);
        }
        let receipt = ReceiptHandle { delivery: DeliveryId(state.next() as u128), ..receipt };
        state.delivered.push((receipt, record, attempt));
        Ok(receipt)
    }

    async fn suspend(&self, consumer: Consumer, receipt: ReceiptHandle, ms: u64) -> ItemResult<ReceiptHandle> {
        for (_, _, attempt) in self.state.lock().delivered.iter_mut().filter(|(known, ..)| *known == receipt) {
            *attempt -= 1;
        }
        self.change_invisible(consumer, receipt, ms).await
    }

    async fn release_message(&self, consumer: Consumer, receipt: ReceiptHandle) -> ItemResult<ReceiptHandle> {
        self.change_invisible(consumer, receipt, 0).await
    }

    async fn dead_letter(&self, _: Consumer, receipt: ReceiptHandle) -> ItemResult<()> {
        self.take(receipt).map(|_| ())
    }

    async fn renew(&self, client_id: &str, connection: ConnectionId) {
        let mut state = self.state.lock();
        state.renewed.push((self.id, client_id.to_owned()));
        state.renewed_over.push(connection);
    }

    async fn release(&self, client_id: &str) {
        self.state.lock().released.push((self.id, client_id.to_owned()));
    }

    async fn end_transaction(&self, handle: DeferredHandle, resolution: Resolution) -> ItemResult<()> {
        let record = self.unhide(handle)?;
        let mut state = self.state.lock();
        state.ended.push((handle, resolution));
        if resolution == Resolution::Commit {
            state.store(handle.partition, record);
        }
        drop(state);
        self.changed.notify_waiters();
        Ok(())
    }

    async fn wait_for_half_messages(&self) {}

    async fn due_checks(&self) -> Vec<TransactionCheck> {
        let all = std::mem::take(&mut self.state.lock().orphans);
        let is_own = |orphan: &TransactionCheck| self.leads(orphan.handle.partition).is_ok();
        let (own, others): (Vec<TransactionCheck>, Vec<TransactionCheck>) = all.into_iter().partition(is_own);
        self.state.lock().orphans.extend(others);
        own
    }

    async fn record_checks(&self, orphans: Vec<(DeferredHandle, u32)>) {
        self.state.lock().checks_sent.extend(orphans.into_iter().map(|(handle, _)| (self.id, handle)));
    }

    async fn call_node(&self, node: NodeId, service: CallService, payload: Bytes) -> Result<Bytes, CallError> {
        let sender = self.state.lock().node_calls.get(&(node, service)).cloned().ok_or(CallError::NotSent)?;
        let (reply, response) = oneshot::channel();
        sender.try_send(Call { group: BrokerGroupId::SYSTEM, payload, reply }).map_err(|_| CallError::NotSent)?;
        response.await.map_err(|_| CallError::NoResponse)
    }

    fn node_calls(&self, service: CallService) -> mpsc::Receiver<Call> {
        assert!(!self.state.lock().node_calls_panic, "injected panic");
        let (sender, receiver) = mpsc::channel(4);
        self.state.lock().node_calls.insert((self.id, service), sender);
        receiver
    }

    async fn recall(&self, handle: DeferredHandle) -> ItemResult<()> {
        self.unhide(handle).map(|_| ())
    }
}

impl FakeBroker {
    fn deliver(&self, partitions: impl Iterator<Item = TopicPartition>, count_max: usize) -> Vec<DeliveredMessage> {
        let mut state = self.state.lock();
        let mut delivered = Vec::new();
        for partition in partitions {
            let Some(stored) = state.stored.get_mut(&partition) else { continue };
            let count = stored.len().min(count_max - delivered.len());
            for (record, attempts) in stored.drain(..count).collect::<Vec<_>>() {
                let delivery = DeliveryId(state.next() as u128);
                let receipt = ReceiptHandle { partition, offset: record.offset, delivery };
                state.delivered.push((receipt, record.clone(), attempts + 1));
                delivered.push(DeliveredMessage { partition, record, attempt: attempts + 1, receipt });
            }
        }
        delivered
    }

    fn take(&self, receipt: ReceiptHandle) -> ItemResult<(ReceiptHandle, duolog_record::Record, u32)> {
        self.leads(receipt.partition)?;
        let mut state = self.state.lock();
        let found = state.delivered.iter().position(|(known, ..)| *known == receipt);
        let found =
            found.ok_or_else(|| BrokerError::InvalidReceipt("the receipt is used or has expired".to_owned()))?;
        Ok(state.delivered.swap_remove(found))
    }

    fn unhide(&self, handle: DeferredHandle) -> ItemResult<duolog_record::Record> {
        self.leads(handle.partition)?;
        let mut state = self.state.lock();
        let found = state.hidden.iter().position(|(known, _)| *known == handle);
        let found = found.ok_or_else(|| BrokerError::InvalidReceipt("there is no such message".to_owned()))?;
        Ok(state.hidden.swap_remove(found).1)
    }
}
