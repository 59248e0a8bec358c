//! In-memory fake brokers that form one cluster. [`server`] has the front ends and clients.
#![allow(dead_code, unused_imports, reason = "each test binary uses its part")]

mod access;
mod broker;
mod messages;
mod quotas;
mod server;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::messages::{
    Call, CallService, ConnectionId, DeferredHandle, ReceiptHandle, Receive, Resolution, TransactionCheck,
};
use duolog_broker::api::{GroupId, PartitionView, TopicRef, TopicView};
use duolog_record::{Record, RecordBatch};
use duolog_rocketmq::proto::receive_message_response::Content;
use duolog_rocketmq::proto::{Code, Message, ReceiveMessageRequest, Resource, Status};
use duolog_types::{
    Acl, BrokerGroupId, GroupConfig, LeaderEpoch, LogIndex, NodeId, Offset, TopicConfig, TopicId, TopicPartition, User,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

pub use server::{
    Client, Credentials, Node, message, plain, signed_listener, signing, start, start_on, start_with, tls,
};

pub fn resource(name: &str) -> Option<Resource> {
    Some(Resource { resource_namespace: String::new(), name: name.to_owned() })
}

pub fn code(status: &Option<Status>) -> Code {
    status.as_ref().expect("a status").code()
}

/// Polls until the condition holds. Panics on timeout.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(30), "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Reads the whole response stream of a receive request.
pub async fn receive_all(client: &mut Client, request: ReceiveMessageRequest) -> (Status, Vec<Message>) {
    let mut items = client.receive_message(request).await.unwrap().into_inner();
    let (mut status, mut messages) = (Status::default(), Vec::new());
    while let Some(item) = items.message().await.unwrap() {
        match item.content.unwrap() {
            Content::Status(found) => status = found,
            Content::Message(message) => messages.push(message),
            Content::DeliveryTimestamp(_) => {}
        }
    }
    (status, messages)
}

/// State shared by the cluster's nodes.
#[derive(Default)]
pub struct State {
    pub topics: BTreeMap<String, TopicView>,
    /// Stored messages that wait for a consumer, with the number of their deliveries.
    pub stored: BTreeMap<TopicPartition, Vec<(Record, u32)>>,
    /// Delivered messages.
    pub delivered: Vec<(ReceiptHandle, Record, u32)>,
    /// Half and delayed messages.
    pub hidden: Vec<(DeferredHandle, Record)>,
    pub orphans: Vec<TransactionCheck>,
    /// Whether subscribing to the calls of other nodes panics.
    pub node_calls_panic: bool,
    /// Transaction checks that were sent, with the node that recorded each.
    pub checks_sent: Vec<(NodeId, DeferredHandle)>,
    /// The subscribers to the calls of other nodes.
    pub node_calls: BTreeMap<(NodeId, CallService), mpsc::Sender<Call>>,
    pub acknowledged: Vec<ReceiptHandle>,
    /// Invisible durations set on delivered messages.
    pub invisible_ms: Vec<u64>,
    pub ended: Vec<(DeferredHandle, Resolution)>,
    pub renewed: Vec<(NodeId, String)>,
    /// Like `renewed`, for clients that announced their termination.
    pub released: Vec<(NodeId, String)>,
    /// The connection of each renewal.
    pub renewed_over: Vec<ConnectionId>,
    pub received: Vec<(NodeId, Receive)>,
    /// Committed offsets by group, topic and partition.
    pub committed: BTreeMap<(GroupId, TopicId, i32), Offset>,
    /// The node that stored each message.
    pub taken_by: Vec<NodeId>,
    pub users: BTreeMap<String, User>,
    pub acls: Vec<Acl>,
    /// The config of every group.
    pub group_config: GroupConfig,
    quotas: duolog_types::ClientQuotas,
    /// Advertised hosts by node id, for tests that need them.
    pub hosts: Vec<String>,
    /// The listeners of the started nodes.
    pub endpoints: BTreeMap<NodeId, Vec<duolog_types::Endpoint>>,
    pub enforces_acls: bool,
    next: i64,
}

/// One node of the cluster.
#[derive(Clone)]
pub struct FakeBroker {
    pub id: NodeId,
    pub state: Arc<Mutex<State>>,
    pub changed: Arc<Notify>,
    /// Shared by the nodes, so that a request that two nodes count is noticed.
    limiter: Arc<duolog_broker::QuotaLimiter>,
    /// Whether the leader lease is valid.
    pub leads: Arc<std::sync::atomic::AtomicBool>,
    /// The node that coordinates consumer groups.
    pub coordinator: NodeId,
}

impl FakeBroker {
    pub fn new() -> Self {
        Self {
            id: NodeId(0),
            state: Arc::default(),
            changed: Arc::default(),
            limiter: Arc::default(),
            leads: Arc::new(std::sync::atomic::AtomicBool::new(true)),
            coordinator: NodeId(0),
        }
    }

    /// Another node of the same cluster.
    pub fn node(&self, id: u64) -> Self {
        Self { id: NodeId(id), ..self.clone() }
    }

    /// A topic of this type whose partitions are led by these nodes.
    pub fn with_topic(self, name: &str, message_type: &str, leaders: &[u64]) -> Self {
        self.with_configured_topic(name, &[("message.type", message_type)], leaders)
    }

    pub fn with_configured_topic(self, name: &str, configs: &[(&str, &str)], leaders: &[u64]) -> Self {
        let mut state = self.state.lock();
        let id = TopicId([state.topics.len() as u8 + 1; 16]);
        let partition = |(partition, leader): (u32, &u64)| PartitionView {
            partition,
            broker_group: BrokerGroupId(1),
            leader: Some(NodeId(*leader)),
            leader_epoch: LeaderEpoch(7),
            replicas: vec![NodeId(0), NodeId(1)],
            in_sync_replicas: vec![NodeId(0), NodeId(1)],
        };
        let partitions = (0..).zip(leaders).map(partition).collect();
        let config = TopicConfig::new(configs.iter().copied()).unwrap();
        state.topics.insert(name.to_owned(), TopicView { name: name.to_owned(), id, partitions, config });
        drop(state);
        self
    }

    /// Changes a topic's leaders.
    pub fn lead(&self, topic: &str, leader: Option<u64>) {
        let mut state = self.state.lock();
        for partition in &mut state.topics.get_mut(topic).unwrap().partitions {
            partition.leader = leader.map(NodeId);
        }
    }

    fn view(&self, topic: &TopicRef) -> Result<TopicView, BrokerError> {
        let state = self.state.lock();
        match topic {
            TopicRef::Name(name) => {
                state.topics.get(name).cloned().ok_or_else(|| BrokerError::UnknownTopic(name.clone()))
            }
            TopicRef::Id(id) => {
                let view = state.topics.values().find(|view| view.id == *id);
                view.cloned().ok_or(BrokerError::UnknownTopicId(*id))
            }
        }
    }

    /// The partition, if this node leads it.
    fn led(&self, topic: &TopicRef, partition: i32) -> Result<TopicPartition, BrokerError> {
        let view = self.view(topic)?;
        let found = usize::try_from(partition).ok().and_then(|partition| view.partitions.get(partition));
        let found = found.ok_or(BrokerError::UnknownPartition { topic: view.name, partition })?;
        match found.leader {
            Some(leader) if leader == self.id => Ok(TopicPartition { topic: view.id, partition: found.partition }),
            leader => Err(BrokerError::NotLeader { leader, epoch: None }),
        }
    }

    fn leads(&self, partition: TopicPartition) -> Result<TopicPartition, BrokerError> {
        self.led(&TopicRef::Id(partition.topic), partition.partition as i32)
    }
}

impl State {
    fn next(&mut self) -> i64 {
        self.next += 1;
        self.next
    }

    fn store(&mut self, partition: TopicPartition, record: Record) -> Offset {
        let stored = self.stored.entry(partition).or_default();
        let offset = Offset(stored.len() as i64);
        stored.push((Record { offset, ..record }, 0));
        offset
    }

    fn hide(&mut self, partition: TopicPartition, record: Record) -> DeferredHandle {
        let handle =
            DeferredHandle { partition, index: LogIndex(self.next() as u64), slot: 0, term: duolog_types::Term(1) };
        self.hidden.push((handle, record));
        handle
    }
}

fn record_of(batch: Bytes) -> Record {
    let batch = RecordBatch::parse(batch).expect("a batch");
    let mut records = batch.records(32 << 20).expect("records");
    let record = records.next().expect("a record").expect("a good one");
    assert!(records.next().is_none(), "exactly one");
    record
}
