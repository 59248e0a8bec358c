//! DescribeQuorum (55), versions 0–2: the system group, shown as partition 0 of Kafka's `__cluster_metadata`. KIP-595,
//! KIP-836, KIP-853.

use duolog_broker::api::{QuorumReplica, QuorumView};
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
use crate::server_state::{Failure, ServerState};

const TOPIC: &str = "__cluster_metadata";
const UNKNOWN: i64 = -1;

impl Handler for DescribeQuorumRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[field(
            "topics",
            Kind::Structs(&[
                field("topic_name", Kind::String),
                field("partitions", Kind::Structs(&[field("partition_index", INT32)])),
            ]),
        )],
    };
    type Output = DescribeQuorumResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let quorum = match server.authorize(context, Action::on_cluster(AclOperation::Describe)) {
            Ok(()) => server.broker.controller().system_quorum().await,
            Err(error) => Err(error),
        };
        let quorum = match quorum {
            Ok(quorum) => quorum,
            Err(error) => {
                let Failure { code, message } = server.failure(&error);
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

fn describe_topic(
    server: &ServerState,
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
        let Failure { code, message } = server.rejection(ResponseError::UnknownTopicOrPartition, message);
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

fn nodes(server: &ServerState, listener: &str, quorum: &QuorumView) -> Vec<Node> {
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

#[cfg(test)]
mod tests {
    use duolog_types::{LeaderEpoch, NodeId};
    use kafka_protocol::messages::BrokerId;

    use super::*;

    #[test]
    fn lagging_and_unreachable_voters_and_observers_are_described() {
        let replica = |node: u64, log_end_next| QuorumReplica { node: NodeId(node), is_voter: node < 3, log_end_next };
        let replicas = vec![replica(0, Some(95)), replica(1, Some(99)), replica(2, None), replica(3, Some(99))];
        let view = QuorumView { leader: NodeId(1), leader_epoch: LeaderEpoch(7), committed_next: 90, replicas };
        for version in 0..=2 {
            let quorum = described(PartitionData::default(), version, &view);
            assert_eq!(
                (quorum.error_code, quorum.leader_id, quorum.leader_epoch, quorum.high_watermark),
                (0, BrokerId(1), 7, 90),
                "version {version}"
            );
            let ends: Vec<_> = quorum.current_voters.iter().map(|v| (v.replica_id.0, v.log_end_offset)).collect();
            assert_eq!(ends, [(0, 95), (1, 99), (2, -1)]);
            assert_eq!((quorum.observers.len(), quorum.observers[0].replica_id), (1, BrokerId(3)));
            let has_fetched: Vec<_> = quorum.current_voters.iter().map(|v| v.last_fetch_timestamp > 0).collect();
            let caught_up: Vec<_> = quorum.current_voters.iter().map(|v| v.last_caught_up_timestamp > 0).collect();
            let has_times = version >= 1;
            assert_eq!(has_fetched, [has_times, false, false]);
            assert_eq!(caught_up, [false, has_times, false]);
            assert_eq!(quorum.observers[0].last_caught_up_timestamp > 0, has_times);
        }
    }
}
