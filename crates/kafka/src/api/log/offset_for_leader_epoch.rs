//! OffsetForLeaderEpoch (23), versions 2–4: a leader epoch's end offset, for detecting log truncation. KIP-320.

use duolog_broker::api::TopicRef;
use duolog_types::{AclOperation, AclResourceType, Action, LeaderEpoch};
use futures_util::future::join_all;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::epoch_check;
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for OffsetForLeaderEpochRequest {
    const SUPPORTED: Versions = 2..=4;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 4,
        fields: &[
            field("replica_id", INT32).from(3),
            field(
                "topics",
                Kind::Structs(&[
                    field("topic", Kind::String),
                    field(
                        "partitions",
                        Kind::Structs(&[
                            field("partition", INT32),
                            field("current_leader_epoch", INT32),
                            field("leader_epoch", INT32),
                        ]),
                    ),
                ]),
            ),
        ],
    };
    type Output = OffsetForLeaderEpochResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let denied = take_denied(&mut request.topics, |topic| {
            let describe = Action::on_topic(AclOperation::Describe, &topic.topic);
            server.authorize_or(context, describe, Action::on_cluster(AclOperation::ClusterAction))
        });
        let topics = request.topics.into_iter().map(|topic| {
            let name = topic.topic;
            let partitions =
                topic.partitions.into_iter().map(|p| partition(&server, TopicRef::Name(name.to_string()), p));
            let partitions = join_all(partitions);
            async move { OffsetForLeaderTopicResult::default().with_topic(name).with_partitions(partitions.await) }
        });
        let mut topics = join_all(topics).await;
        for (topic, error) in denied {
            let code = server.failure(&error).code;
            let partitions = topic.partitions.iter().map(|p| none(p.partition).with_error_code(code)).collect();
            topics.push(OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions));
        }
        OffsetForLeaderEpochResponse::default().with_topics(topics)
    }
}

async fn partition(server: &ServerState, topic: TopicRef, requested: OffsetForLeaderPartition) -> EpochEndOffset {
    let epoch = epoch_check(requested.current_leader_epoch);
    let end = server
        .broker
        .partitions()
        .leader_epoch_end(topic, requested.partition, LeaderEpoch(requested.leader_epoch), epoch)
        .await;
    let response = none(requested.partition);
    match end {
        Ok(Some(end)) => response.with_leader_epoch(end.epoch.0).with_end_offset(end.end_offset.0),
        Ok(None) => response,
        Err(error) => response.with_error_code(server.failure(&error).code),
    }
}

fn none(partition: i32) -> EpochEndOffset {
    EpochEndOffset::default().with_partition(partition).with_leader_epoch(-1).with_end_offset(-1)
}
