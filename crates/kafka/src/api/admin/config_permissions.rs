//! The permissions for reading and changing configs.

use duolog_broker::api::{GroupId, ItemResult};
use duolog_types::{AclOperation, Action, ConsumptionMode};

use crate::api::{RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// The action on the resource that holds configs. Configs of anything but a topic or a group belong to the cluster.
pub(super) fn config_action(operation: AclOperation, resource_type: i8, name: &str) -> Action<'_> {
    match resource_type {
        RESOURCE_TOPIC => Action::on_topic(operation, name),
        RESOURCE_GROUP => Action::on_group(operation, name),
        _ => Action::on_cluster(operation),
    }
}

/// Checks a change of configs, given as names and new values.
///
/// A broadcasting group takes over every group named `group@…`, and its ACLs replace theirs. Starting to broadcast
/// therefore needs the permission on the cluster too.
pub(super) fn authorize_change<'a>(
    server: &ServerState,
    context: &RequestContext,
    resource_type: i8,
    name: &str,
    mut configs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> ItemResult<()> {
    server.authorize(context, config_action(AclOperation::AlterConfigs, resource_type, name))?;
    let starts_broadcasting = resource_type == RESOURCE_GROUP
        && configs.any(|(key, value)| key == "consumption.mode" && value.is_some_and(|mode| mode != "clustering"))
        && server.broker.metadata().group_config(&GroupId(name.to_owned())).mode() != ConsumptionMode::Broadcasting;
    if starts_broadcasting { server.authorize(context, Action::on_cluster(AclOperation::AlterConfigs)) } else { Ok(()) }
}
