//! ConsumerGroupDescribe (69), versions 0–1: epochs, members and assignments of KIP-848 groups. Member types from version 1
//! (KIP-1099). A classic group is not found; clients then send DescribeGroups.

use std::collections::BTreeMap;

use duolog_broker::api::ConsumerGroupDescription;
use duolog_types::{AclOperation, AclResourceType, TopicPartition};
use kafka_protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};

use crate::api::assigned_group::{GroupType, Lookup};
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{consumer_group_state, partitions_by_topic, string, topic_name, uuid};
use crate::protocol::schema::{BOOL, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::{ResponseSizeLimit, dedup_by_key, map_in_chunks};
use crate::server_state::{Failure, ServerState};

const MEMBER_TYPE_CLASSIC: i8 = 0;
const MEMBER_TYPE_CONSUMER: i8 = 1;

impl Handler for ConsumerGroupDescribeRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::Group, AclOperation::Describe),
        (AclResourceType::Topic, AclOperation::Describe),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[field("group_ids", Kind::Array(&Kind::String)), field("include_authorized_operations", BOOL)],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = ConsumerGroupDescribeResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        dedup_by_key(&mut request.group_ids, Clone::clone);
        let lookup = Lookup {
            server: &server,
            context,
            group_type: GroupType::Consumer,
            with_operations: request.include_authorized_operations,
            capacity: ResponseSizeLimit::default(),
        };
        let groups = map_in_chunks(request.group_ids, |group| describe(&lookup, group)).await;
        ConsumerGroupDescribeResponse::default().with_groups(groups)
    }
}

async fn describe(lookup: &Lookup<'_>, id: GroupId) -> DescribedGroup {
    let response = match lookup.find(&id).await {
        Ok((group, operations)) => described(lookup.server, group).with_authorized_operations(operations),
        Err(Failure { code, message }) => DescribedGroup::default().with_error_code(code).with_error_message(message),
    };
    let response = response.with_group_id(id);
    lookup.capacity.count(lookup.context.header.version, &response);
    response
}

fn described(server: &ServerState, group: ConsumerGroupDescription) -> DescribedGroup {
    // Deleted topics are omitted.
    let assignment = |partitions: Vec<TopicPartition>| {
        let topics = partitions_by_topic(partitions).into_iter().filter_map(|(id, numbers)| {
            let name = topic_name(server.broker.metadata().topic_name(id).ok()?);
            Some(TopicPartitions::default().with_topic_id(uuid(id)).with_topic_name(name).with_partitions(numbers))
        });
        Assignment::default().with_topic_partitions(topics.collect())
    };
    let members = group.members.into_iter().map(|member| {
        // Kafka 4.4.0 lists the partitions that the member has yet to revoke, too.
        let owned: BTreeMap<_, _> = member.assigned.into_iter().chain(member.revoking).collect();
        Member::default()
            .with_member_id(string(member.id.0))
            .with_instance_id(member.instance_id.map(|instance| string(instance.0)))
            .with_rack_id(member.rack.map(string))
            .with_member_epoch(member.epoch)
            .with_client_id(string(member.client_id))
            .with_client_host(string(member.client_host))
            .with_subscribed_topic_names(member.topics.iter().cloned().map(topic_name).collect())
            .with_subscribed_topic_regex(Some(string(member.regex.unwrap_or_default())))
            .with_assignment(assignment(owned.into_keys().collect()))
            .with_target_assignment(assignment(member.target.into_iter().collect()))
            .with_member_type(if member.classic.is_some() { MEMBER_TYPE_CLASSIC } else { MEMBER_TYPE_CONSUMER })
    });
    DescribedGroup::default()
        .with_group_state(string(consumer_group_state(group.phase)))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(string(group.assignor.name()))
        .with_members(members.collect())
}
