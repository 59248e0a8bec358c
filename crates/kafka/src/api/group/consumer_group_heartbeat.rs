//! ConsumerGroupHeartbeat (68), versions 0–1: membership and assignment in the consumer protocol (KIP-848). From version 1
//! the client chooses its member id (KIP-1082) and may subscribe by a regular expression.

use duolog_broker::api::{ConsumerHeartbeatRequest, ItemResult, MemberId, Partitions};
use duolog_types::{AclOperation, AclResourceType, Action, TopicPartition};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions as Owned;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{instance_id, member_id, partitions_by_topic, string, topic_id, uuid};
use crate::protocol::schema::{INT32, Kind, Schema, UUID, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for ConsumerGroupHeartbeatRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::Group, AclOperation::Read),
        (AclResourceType::Topic, AclOperation::Describe),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("group_id", Kind::String),
            field("member_id", Kind::String),
            field("member_epoch", INT32),
            field("instance_id", Kind::String),
            field("rack_id", Kind::String),
            field("rebalance_timeout_ms", INT32),
            field("subscribed_topic_names", Kind::Array(&Kind::String)),
            field("subscribed_topic_regex", Kind::String).from(1),
            field("server_assignor", Kind::String),
            field(
                "topic_partitions",
                Kind::Structs(&[field("topic_id", UUID), field("partitions", Kind::Array(&INT32))]),
            ),
        ],
    };
    // A heartbeat can give up partitions, so the member's earlier commits go first.
    const ORDERING: OrderingClass = OrderingClass::Join;
    type Output = ConsumerGroupHeartbeatResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(error) = authorize(&server, context, &request) {
            let Failure { code, message } = server.failure(&error);
            return ConsumerGroupHeartbeatResponse::default().with_error_code(code).with_error_message(message);
        }
        let needs_id = context.header.version == 0 && request.member_epoch == 0;
        let new_id = || needs_id.then(|| MemberId(Uuid::new_v4().to_string()));
        let text = |text: StrBytes| text.to_string();
        let heartbeat = ConsumerHeartbeatRequest {
            group: server.member_group(&request.group_id, context),
            member_id: member_id(&request.member_id).or_else(new_id).unwrap_or_default(),
            member_epoch: request.member_epoch,
            instance_id: instance_id(request.instance_id.as_ref()),
            rack: request.rack_id.map(text),
            client_id: context.client_id(),
            client_host: context.host(),
            restricted_user: server.broker.authorizer().restricted_user(&context.session),
            rebalance_timeout_ms: u32::try_from(request.rebalance_timeout_ms).ok(),
            topics: request.subscribed_topic_names.map(|names| names.into_iter().map(|name| text(name.0)).collect()),
            regex: request.subscribed_topic_regex.map(text),
            assignor: request.server_assignor.map(text),
            owned: request.topic_partitions.as_deref().map(owned),
        };
        let response = ConsumerGroupHeartbeatResponse::default();
        match server.broker.groups().consumer_heartbeat(heartbeat).await {
            Ok(reply) => response
                .with_member_id(Some(string(reply.member_id.0)))
                .with_member_epoch(reply.member_epoch)
                .with_heartbeat_interval_ms(reply.heartbeat_interval_ms.cast_signed())
                .with_assignment(reply.assignment.map(assignment)),
            Err(error) => {
                let Failure { code, message } = server.failure(&error);
                response.with_error_code(code).with_error_message(message)
            }
        }
    }
}

/// The coordinator restricts a regular expression to the topics that the client may describe.
fn authorize(
    server: &ServerState,
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> ItemResult<()> {
    server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        server.authorize(context, Action::on_topic(AclOperation::Describe, topic))?;
    }
    Ok(())
}

/// A negative number becomes one that no topic has.
fn owned(topics: &[Owned]) -> Partitions {
    let partitions = topics.iter().flat_map(|owned| {
        let topic = topic_id(owned.topic_id);
        owned.partitions.iter().map(move |number| TopicPartition { topic, partition: number.cast_unsigned() })
    });
    partitions.collect()
}

fn assignment(partitions: Partitions) -> Assignment {
    let topics = partitions_by_topic(partitions)
        .into_iter()
        .map(|(topic, numbers)| TopicPartitions::default().with_topic_id(uuid(topic)).with_partitions(numbers));
    Assignment::default().with_topic_partitions(topics.collect())
}
