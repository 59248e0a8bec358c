//! The connected RocketMQ clients of both protocols on all nodes, and the direct delivery of a stored message to one of them.
//!
//! Nothing is replicated, so a listing calls every node. The caller authorizes its own client first.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult, CallService};
use duolog_raft::transport::dialer::Traffic;
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId, Offset, Principal, Protocol, Session, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::queues::Queue;
use crate::operations::Operations;

/// How long a consumer may take to describe itself, or to consume a message.
pub const CLIENT_WAIT: Duration = Duration::from_secs(10);

/// What a client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It sends.
    Producer,
    /// It passes messages to a listener.
    PushConsumer,
    /// Its application pulls from queues.
    PullConsumer,
    /// Its application receives and acknowledges single messages.
    SimpleConsumer,
}

/// The filter of a subscription, for display.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expression {
    /// `*` matches all messages.
    pub text: String,
    /// Whether it is SQL92 instead of a list of tags.
    pub is_sql: bool,
}

/// A client in one of its groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectedClient {
    /// `Rocketmq` or `Remoting`.
    pub protocol: Protocol,
    /// Unique in its group.
    pub client_id: String,
    /// Its consumer group or producer group. A gRPC producer has none.
    pub group: Option<String>,
    /// What it does.
    pub role: Role,
    /// Its user and its IP address.
    pub session: Session,
    /// Such as `JAVA` or `GO`.
    pub language: String,
    /// Such as `4.9.8`.
    pub version: String,
    /// Whether it gets every message and has its own offsets.
    pub is_broadcasting: bool,
    /// A consumer's subscriptions without its retry topic, or the topics that a gRPC producer has announced.
    pub topics: BTreeMap<String, Expression>,
    /// When a gRPC client first sent its settings.
    pub started_at: Option<TimestampMs>,
    /// The nodes that it is connected to, ascending.
    pub nodes: Vec<NodeId>,
}

/// Which clients to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// All producers.
    Producers,
    /// The members of one consumer group, or of all.
    Consumers(Option<GroupId>),
}

impl Selection {
    /// Whether it selects the members of a consumer group.
    #[must_use]
    pub fn has_group(&self, group: &GroupId) -> bool {
        matches!(self, Self::Consumers(selected) if selected.as_ref().is_none_or(|selected| selected == group))
    }
}

/// A stored message, and how a consumer sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DirectMessage {
    /// Its partition.
    pub partition: TopicPartition,
    /// Its offset.
    pub offset: Offset,
    /// The topic that the consumer sees.
    pub topic: String,
    /// The broker's address in the offset id that a classic consumer sees.
    pub store_host: SocketAddr,
}

/// What a listener did with a message. The JSON form is RocketMQ's `ConsumeMessageDirectlyResult`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerResult {
    /// Such as `CR_SUCCESS` or `CR_LATER`.
    pub consume_result: String,
    /// The consumer's explanation.
    pub remark: Option<String>,
    /// Whether the consumer is orderly.
    pub order: bool,
    /// Whether it commits its offsets automatically.
    pub auto_commit: bool,
    /// How long the listener took, in milliseconds.
    pub spent_time_mills: i64,
}

impl ListenerResult {
    /// Whether the listener has consumed the message.
    #[must_use]
    pub fn is_success(&self) -> bool {
        ["CR_SUCCESS", "CR_COMMIT"].contains(&self.consume_result.as_str())
    }
}

/// The clients of one front end on this node.
pub trait LocalClients: Send + Sync {
    /// The protocol of its clients.
    fn protocol(&self) -> Protocol;

    /// The selected clients. A client may occur once per connection.
    fn list(&self, selection: &Selection) -> Vec<ConnectedClient>;

    /// Encodes a record for [`Self::deliver`] on any node.
    fn encode(&self, record: &Record, queue: &Queue, store_host: SocketAddr) -> Bytes;

    /// Passes a message to a consumer's listener. The error says why there is no result.
    fn deliver(&self, delivery: DirectDelivery) -> BoxFuture<'_, Result<ListenerResult, String>>;
}

/// Makes this node serve the calls of [`list`] and [`deliver`].
pub fn register_calls(operations: &Operations, front_ends: Vec<Box<dyn LocalClients>>) {
    let service = Arc::new(FrontEnds { operations: operations.clone(), all: front_ends });
    operations.calls().register::<List>(&service);
    operations.calls().register::<Encode>(&service);
    operations.calls().register::<Deliver>(&service);
}

/// The clients of all reachable nodes, by group and client id, and why some may be missing.
pub fn list(operations: &Operations, selection: Selection) -> BoxFuture<'_, (Vec<ConnectedClient>, Vec<String>)> {
    Box::pin(async move {
        let mut nodes = operations.calls().members();
        nodes.retain(|node| *node == operations.node_id() || operations.metadata().is_reachable(*node));
        let gathered = operations.calls().call_each(nodes, List(selection)).await;
        (merge(gathered.responses.into_values().flatten().collect()), gathered.warnings)
    })
}

/// Joins the connections of each client. They are ordered by node.
fn merge(connections: Vec<ConnectedClient>) -> Vec<ConnectedClient> {
    let mut clients: BTreeMap<_, ConnectedClient> = BTreeMap::new();
    for client in connections {
        let key = (
            client.group.clone(),
            client.client_id.clone(),
            client.protocol,
            client.session.principal.name().to_owned(),
        );
        match clients.get_mut(&key) {
            Some(known) => {
                known.topics.extend(client.topics);
                known.nodes.extend(client.nodes);
                known.nodes.dedup();
            }
            None => drop(clients.insert(key, client)),
        }
    }
    clients.into_values().collect()
}

/// Passes a stored message to the listener of a listed push consumer, once. Nothing is stored, and no offset changes.
///
/// # Errors
/// `InvalidRequest` if there is no such message or listener. `RequestTimedOut` if the consumer gave no result: it may have
/// consumed the message. The errors of a read at the partition's leader.
pub fn deliver(
    operations: &Operations,
    consumer: ConnectedClient,
    message: DirectMessage,
) -> BoxFuture<'_, ItemResult<ListenerResult>> {
    Box::pin(async move {
        let ConnectedClient { protocol, client_id, group, role, session, nodes, .. } = consumer;
        let (Role::PushConsumer, Some(group), Some(node)) = (role, group, nodes.first().copied()) else {
            return Err(BrokerError::InvalidRequest(format!("client {client_id} is not a push consumer")));
        };
        let broker_group = queue_of(operations, &message)?.broker;
        let host = operations.metadata().host_of(message.partition)?;
        let message = operations.calls().call_leader(host, Encode(protocol, message)).await?;
        let delivery =
            DirectDelivery { group: GroupId(group), client_id, principal: session.principal, broker_group, message };
        operations.calls().call(node, Deliver(protocol, delivery)).await
    })
}

fn queue_of(operations: &Operations, message: &DirectMessage) -> ItemResult<Queue> {
    let queue = operations.metadata().queue_of(message.partition).ok_or_else(|| no_message(message))?;
    Ok(Queue { topic: message.topic.as_str().into(), ..queue })
}

fn no_message(message: &DirectMessage) -> BrokerError {
    let partition = message.partition.partition;
    let offset = message.offset.0;
    BrokerError::InvalidRequest(format!("partition {partition} has no message at offset {offset}"))
}

struct FrontEnds {
    operations: Operations,
    all: Vec<Box<dyn LocalClients>>,
}

impl FrontEnds {
    fn get(&self, protocol: Protocol) -> ItemResult<&dyn LocalClients> {
        match self.all.iter().find(|front_end| front_end.protocol() == protocol) {
            Some(front_end) => Ok(&**front_end),
            None => Err(BrokerError::InvalidRequest(format!(
                "node {} does not serve the consumer's protocol: give all nodes the same listeners",
                self.operations.node_id()
            ))),
        }
    }
}

impl CallService for FrontEnds {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        <Operations as CallService>::is_transient(error)
    }
}

#[derive(Serialize, Deserialize)]
struct List(Selection);

impl Call for List {
    const NAME: &'static str = "rocketmq.list_clients";
    type Service = FrontEnds;
    type Response = Vec<ConnectedClient>;

    async fn serve(self, front_ends: &FrontEnds) -> CallResult<Self> {
        Ok(merge(front_ends.all.iter().flat_map(|front_end| front_end.list(&self.0)).collect()))
    }
}

/// Reads a message at its leader, in the form of a protocol.
#[derive(Serialize, Deserialize)]
struct Encode(Protocol, DirectMessage);

impl Call for Encode {
    const NAME: &'static str = "rocketmq.encode_message";
    type Service = FrontEnds;
    type Response = Bytes;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(4)).with_traffic(Traffic::Messages)
    }

    async fn serve(self, front_ends: &FrontEnds) -> CallResult<Self> {
        let Self(protocol, message) = self;
        let operations = &front_ends.operations;
        let record = operations.partitions().message_at(message.partition, message.offset).await?;
        let record = record.ok_or_else(|| no_message(&message))?;
        Ok(front_ends.get(protocol)?.encode(&record, &queue_of(operations, &message)?, message.store_host))
    }
}

/// An encoded message for one consumer.
#[derive(Serialize, Deserialize)]
pub struct DirectDelivery {
    /// The consumer's group.
    pub group: GroupId,
    /// Its id.
    pub client_id: String,
    /// Classic clients of different users can claim the same id.
    pub principal: Principal,
    /// The broker group that stores the message.
    pub broker_group: BrokerGroupId,
    /// The result of [`LocalClients::encode`].
    pub message: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Deliver(Protocol, DirectDelivery);

impl Call for Deliver {
    const NAME: &'static str = "rocketmq.deliver";
    type Service = FrontEnds;
    type Response = ListenerResult;

    fn options(&self) -> CallOptions {
        CallOptions::at_most_once(CLIENT_WAIT + Duration::from_secs(1)).with_traffic(Traffic::Messages)
    }

    async fn serve(self, front_ends: &FrontEnds) -> CallResult<Self> {
        let client_id = self.1.client_id.clone();
        front_ends
            .get(self.0)?
            .deliver(self.1)
            .await
            .map_err(|reason| BrokerError::RequestTimedOut(format!("client {client_id} gave no result: {reason:.500}")))
    }
}
