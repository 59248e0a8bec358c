//! DescribeQuorum (55), versions 0–2: the system group, shown as partition 0 of Kafka's `__cluster_metadata`. KIP-595,
//! KIP-836, KIP-853.

use duolog_broker::api::{BrokerApi, QuorumReplica, QuorumView};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_request::{self, DescribeQuorumRequest};
use kafka_protocol::messages::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData,
};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{broker_id, endpoints, now_ms, string};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::each_partition_once;
use crate::server_state::ServerState;

const TOPIC: &str = "__cluster_metadata";
const UNKNOWN: i64 = -1;

impl Handler for DescribeQuorumRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[field(Kind::Array(&Kind::Struct(&[
            field(Kind::String),
            field(Kind::Array(&Kind::Struct(&[field(INT32)]))),
        ])))],
    };
    type Output = DescribeQuorumResponse;

    async fn handle(
        server: ServerState<impl BrokerApi>,
        context: &mut RequestContext,
        mut request: Self,
    ) -> Self::Output {
        let version = context.header.version;
        let quorum = match server.authorize(context, Action::on_cluster(AclOperation::Describe)) {
            Ok(()) => server.broker.system_quorum().await,
            Err(error) => Err(error),
        };
        let quorum = match quorum {
            Ok(quorum) => quorum,
            Err(error) => {
                let (code, message) = server.failure(&error);
                let response = DescribeQuorumResponse::default().with_error_code(code);
                return response.with_error_message(message.filter(|_| version >= 2));
            }
        };
        each_partition_once(request.topics.iter_mut().map(|t| (&t.topic_name, &mut t.partitions)), |p| {
            p.partition_index
        });
        let topics = request.topics.into_iter().map(|topic| describe_topic(&server, version, &quorum, topic)).collect();
        let response = DescribeQuorumResponse::default().with_error_message(None).with_topics(topics);
        if version >= 2 { response.with_nodes(nodes(&server, context.listener(), &quorum)) } else { response }
    }
}

fn describe_topic<B: BrokerApi>(
    server: &ServerState<B>,
    version: i16,
    quorum: &QuorumView,
    topic: describe_quorum_request::TopicData,
) -> TopicData {
    let is_metadata = topic.topic_name.as_str() == TOPIC;
    let partitions = topic.partitions.into_iter().map(|partition| {
        let response =
            PartitionData::default().with_partition_index(partition.partition_index).with_error_message(None);
        if is_metadata && partition.partition_index == 0 {
            return described(response, version, quorum);
        }
        let message = format!("only partition 0 of {TOPIC} has a quorum that can be described");
        let (code, message) = server.rejection(ResponseError::UnknownTopicOrPartition, message);
        response.with_error_code(code).with_error_message(message.filter(|_| version >= 2))
    });
    let partitions = partitions.collect();
    TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions)
}

fn described(response: PartitionData, version: i16, quorum: &QuorumView) -> PartitionData {
    let of_leader = quorum.replicas.iter().find(|replica| replica.node == quorum.leader);
    let leader_end = of_leader.and_then(|replica| replica.log_end_next).unwrap_or(quorum.committed_next);
    let state = |replica: &QuorumReplica| replica_state(version, quorum, leader_end, replica);
    let states = |voters: bool| quorum.replicas.iter().filter(|r| r.is_voter == voters).map(state).collect();
    response
        .with_leader_id(broker_id(quorum.leader))
        .with_leader_epoch(quorum.leader_epoch.0)
        .with_high_watermark(signed(quorum.committed_next))
        .with_current_voters(states(true))
        .with_observers(states(false))
}

/// All replicas were just queried. One that responded is reported as fetched now, and as caught up now if it has the
/// leader's entire log.
fn replica_state(version: i16, quorum: &QuorumView, leader_end: u64, replica: &QuorumReplica) -> ReplicaState {
    let now = now_ms();
    let last_fetch = match replica.log_end_next {
        Some(_) if replica.node != quorum.leader => now,
        _ => UNKNOWN,
    };
    let caught_up = match replica.log_end_next {
        Some(end) if replica.node == quorum.leader || end >= leader_end => now,
        _ => UNKNOWN,
    };
    let response = ReplicaState::default()
        .with_replica_id(broker_id(replica.node))
        .with_log_end_offset(replica.log_end_next.map_or(UNKNOWN, signed));
    match version {
        1.. => response.with_last_fetch_timestamp(last_fetch).with_last_caught_up_timestamp(caught_up),
        _ => response,
    }
}

fn nodes<B: BrokerApi>(server: &ServerState<B>, listener: &str, quorum: &QuorumView) -> Vec<Node> {
    let replicas = quorum.replicas.iter().map(|replica| replica.node).collect();
    let name = string(listener.to_uppercase());
    endpoints(&server.broker, listener, &replicas)
        .into_iter()
        .map(|node| {
            let listener =
                Listener::default().with_name(name.clone()).with_host(string(node.host)).with_port(node.kafka_port);
            Node::default().with_node_id(broker_id(node.id)).with_listeners(vec![listener])
        })
        .collect()
}

fn signed(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
