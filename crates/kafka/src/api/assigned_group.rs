//! The lookup of a group whose coordinator assigns the partitions, for ConsumerGroupDescribe and ShareGroupDescribe.

use duolog_broker::api::{ConsumerGroupDescription, GroupError};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::GroupId;

use crate::protocol::convert::{OPERATIONS_NOT_REQUESTED, group_id};
use crate::request_context::RequestContext;
use crate::response_limits::ResponseSizeLimit;
use crate::server_state::{Failure, ServerState};

#[derive(Clone, Copy)]
pub(super) enum GroupType {
    Consumer,
    Share,
}

/// What the groups of one request share.
pub(super) struct Lookup<'a> {
    pub(super) server: &'a ServerState,
    pub(super) context: &'a RequestContext,
    pub(super) group_type: GroupType,
    pub(super) with_operations: bool,
    pub(super) capacity: ResponseSizeLimit,
}

impl Lookup<'_> {
    /// Returns a group that the client may see, and the value of `authorized_operations`.
    pub(super) async fn find(&self, id: &GroupId) -> Result<(ConsumerGroupDescription, i32), Failure> {
        let Self { server, context, .. } = *self;
        if let Some(rejection) = self.capacity.rejection(server) {
            return Err(rejection);
        }
        let failure = |error| server.failure(&error);
        server.authorize(context, Action::on_group(AclOperation::Describe, id)).map_err(failure)?;
        if id.is_empty() {
            return Err(failure(GroupError::InvalidGroupId.into()));
        }
        let (found, name) = match self.group_type {
            GroupType::Consumer => (server.broker.groups().describe_consumer_group(group_id(&id.0)).await, "consumer"),
            GroupType::Share => (server.broker.groups().describe_share_group(group_id(&id.0)).await, "share"),
        };
        let missing =
            || server.rejection(ResponseError::GroupIdNotFound, format!("{name} group {} was not found", id.0));
        let group = found.map_err(failure)?.ok_or_else(missing)?;
        server.authorize_assignments(context, &group).map_err(failure)?;
        let operations = match self.with_operations {
            true => server.authorized_operations(context, AclResourceType::Group, id),
            false => OPERATIONS_NOT_REQUESTED,
        };
        Ok((group, operations))
    }
}
