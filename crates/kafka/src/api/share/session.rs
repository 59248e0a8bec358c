//! What ShareFetch and ShareAcknowledge have in common. Both are requests of a share session, which the broker keeps.

use std::collections::BTreeSet;

use duolog_broker::BrokerError;
use duolog_broker::api::share::{AcknowledgementBatch, ShareError, SharePartition, ShareRequest, ShareResponse};
use duolog_broker::api::{GroupId, ItemResult, MemberId, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, Offset, TopicId};
use kafka_protocol::messages;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::handler::Permissions;
use crate::protocol::convert::{group_id, topic_id};
use crate::protocol::schema::{INT8, INT32, INT64, Kind, UUID, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// The length of a UUID, as in Kafka.
const MEMBER_ID_BYTES_MAX: usize = 36;
/// The longest string that Kafka decodes.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;

pub(super) const PERMISSIONS: Permissions =
    Permissions::Checks(&[(AclResourceType::Group, AclOperation::Read), (AclResourceType::Topic, AclOperation::Read)]);

/// The partitions of a request, with their acknowledgements.
pub(super) const TOPICS: Kind = Kind::Structs(&[
    field("topic_id", UUID),
    field("partitions", Kind::Structs(&[field("partition_index", INT32), field("acknowledgement_batches", BATCHES)])),
]);
const BATCHES: Kind = Kind::Structs(&[
    field("first_offset", INT64),
    field("last_offset", INT64),
    field("acknowledge_types", Kind::Array(&INT8)),
]);

/// Validates the ids of a request, and checks READ on the group.
pub(super) fn identify(
    server: &ServerState,
    context: &RequestContext,
    group: Option<messages::GroupId>,
    member: Option<StrBytes>,
) -> ItemResult<(GroupId, MemberId)> {
    let group = group.filter(|group| group.len() <= GROUP_ID_BYTES_MAX);
    let group = group.ok_or_else(|| invalid_length("group", GROUP_ID_BYTES_MAX))?;
    server.authorize(context, Action::on_group(AclOperation::Read, &group))?;
    Ok((group_id(&group), checked_member_id(&member.unwrap_or_default())?))
}

pub(super) fn checked_member_id(id: &str) -> ItemResult<MemberId> {
    match id.len() {
        1..=MEMBER_ID_BYTES_MAX => Ok(MemberId(id.to_owned())),
        _ => Err(invalid_length("member", MEMBER_ID_BYTES_MAX)),
    }
}

fn invalid_length(owner: &str, bytes_max: usize) -> BrokerError {
    BrokerError::InvalidRequest(format!("the {owner} id is missing, or longer than {bytes_max} bytes"))
}

pub(super) fn partition(topic: Uuid, partition: i32) -> SharePartition {
    SharePartition { topic: topic_id(topic), partition }
}

pub(super) fn batch(first_offset: i64, last_offset_inclusive: i64, types: Vec<i8>) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset: Offset(first_offset),
        last_offset_inclusive: Offset(last_offset_inclusive),
        types,
    }
}

/// Passes a valid request to the broker. The broker asks for READ on each topic, because only it knows those of the session.
pub(super) async fn serve(
    server: &ServerState,
    context: &RequestContext,
    request: ItemResult<ShareRequest>,
) -> Result<ShareResponse, ShareError> {
    // The broker asks for each partition and after each wait, but a denial is audited only once.
    let denied = Mutex::new(BTreeSet::new());
    let authorize = |topic: TopicId| {
        if denied.lock().contains(&topic) {
            return Err(BrokerError::Unauthorized(AclResourceType::Topic));
        }
        let result = server.authorize_topic(context, AclOperation::Read, &TopicRef::Id(topic));
        if matches!(result, Err(BrokerError::Unauthorized(_))) {
            denied.lock().insert(topic);
        }
        result
    };
    server.broker.pop().share(context.share(), request?, &authorize).await
}
