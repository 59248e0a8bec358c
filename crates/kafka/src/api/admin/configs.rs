//! What the config APIs share: their permissions, and the change of one resource.

use std::collections::BTreeSet;

use duolog_broker::BrokerError;
use duolog_broker::api::{ConfigEdit, GroupId, ItemResult};
use duolog_types::{AclOperation, Action, ConsumptionMode, TopicConfig};
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

/// The action on the resource that holds configs. Configs of anything but a topic or a group belong to the cluster.
pub(super) fn config_action(operation: AclOperation, resource_type: i8, name: &str) -> Action<'_> {
    match resource_type {
        RESOURCE_TOPIC => Action::on_topic(operation, name),
        RESOURCE_GROUP => Action::on_group(operation, name),
        _ => Action::on_cluster(operation),
    }
}

/// The config changes of one request.
pub(super) struct Alteration<'a> {
    server: &'a ServerState,
    context: &'a RequestContext,
    validate_only: bool,
    seen: BTreeSet<(i8, StrBytes)>,
    /// One per resource. That of a topic is final only after `finish`.
    results: Vec<Result<(), Failure>>,
    /// The edits of topics, by position in `results`. They are made together.
    topics: Vec<(usize, (String, ConfigEdit))>,
}

impl<'a> Alteration<'a> {
    pub(super) fn new(server: &'a ServerState, context: &'a RequestContext, validate_only: bool) -> Self {
        Self { server, context, validate_only, seen: BTreeSet::new(), results: Vec::new(), topics: Vec::new() }
    }

    /// Adds the change of one resource. `configs` are the names and new values, which `edit` validates.
    pub(super) async fn push(
        &mut self,
        resource_type: i8,
        name: &StrBytes,
        configs: &[(&str, Option<&str>)],
        edit: impl FnOnce() -> Result<ConfigEdit, String>,
    ) {
        let result = self.alter(resource_type, name, configs, edit).await;
        self.results.push(result);
    }

    /// Changes the topics, and returns the result of each resource in order.
    pub(super) async fn finish(self) -> Vec<Result<(), Failure>> {
        let Self { server, validate_only, mut results, topics, .. } = self;
        let (positions, edits): (Vec<_>, Vec<_>) = topics.into_iter().unzip();
        let altered = server.broker.controller().alter_topic_configs(edits, validate_only).await;
        for (at, result) in positions.into_iter().zip(altered) {
            results[at] = result.map_err(|error| server.failure(&error));
        }
        results
    }

    async fn alter(
        &mut self,
        resource_type: i8,
        name: &StrBytes,
        configs: &[(&str, Option<&str>)],
        edit: impl FnOnce() -> Result<ConfigEdit, String>,
    ) -> Result<(), Failure> {
        let Self { server, context, validate_only, .. } = *self;
        let failure = |error| server.failure(&error);
        let reject = |message: String| server.rejection(ResponseError::InvalidRequest, message);
        authorize_change(server, context, resource_type, name, configs.iter().copied()).map_err(failure)?;
        if !self.seen.insert((resource_type, name.clone())) {
            return Err(reject(format!("resource {name} is named more than once in the request")));
        }
        for action in configs.iter().filter_map(|&(key, value)| TopicConfig::action_to_set(key, value?)) {
            server.authorize(context, action).map_err(failure)?;
        }
        let controller = server.broker.controller();
        let edit = || edit().map_err(reject);
        match resource_type {
            RESOURCE_TOPIC => {
                self.topics.push((self.results.len(), (name.to_string(), edit()?)));
                Ok(())
            }
            RESOURCE_GROUP => {
                controller.alter_group_config(GroupId(name.to_string()), edit()?, validate_only).await.map_err(failure)
            }
            RESOURCE_BROKER if name.is_empty() => alter_topic_defaults(server, edit()?, validate_only).await,
            RESOURCE_BROKER => reject_broker_configs(server, name, configs.iter().map(|(name, _)| *name)),
            other => reject_resource_type(server, other),
        }
    }
}

/// Checks a change of configs, given as names and new values.
///
/// A broadcasting group takes over every group named `group@…`, and its ACLs replace theirs. Starting to broadcast
/// therefore needs the permission on the cluster too.
fn authorize_change<'a>(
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

/// As in Kafka, an invalid broker config is INVALID_REQUEST, although an invalid topic config is INVALID_CONFIG.
async fn alter_topic_defaults(server: &ServerState, edit: ConfigEdit, validate_only: bool) -> Result<(), Failure> {
    server.broker.controller().alter_topic_defaults(edit, validate_only).await.map_err(|error| match error {
        BrokerError::InvalidConfig(_) => server.rejection(ResponseError::InvalidRequest, error.to_string()),
        error => server.failure(&error),
    })
}

/// The configs of a single broker cannot change at runtime. As in Kafka, read-only configs return INVALID_REQUEST and a request without
/// changes succeeds.
fn reject_broker_configs<'a>(
    server: &ServerState,
    broker: &StrBytes,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), Failure> {
    let node_id = server.broker.node_id();
    if broker.parse() != Ok(node_id.0) {
        let message = format!("broker {node_id} cannot alter the configs of broker {broker:?}");
        return Err(server.rejection(ResponseError::InvalidRequest, message));
    }
    let names: Vec<&str> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    if names.iter().any(|name| name.ends_with(".replication.throttled.rate")) {
        let message = "the cluster has one throttle for all moves: omit --throttle, and use `duolog cluster balancer set --throttle`";
        return Err(server.rejection(ResponseError::InvalidRequest, message.to_owned()));
    }
    let message = format!(
        "configs of a single broker are read-only, found {}: set topic defaults for the whole cluster (--entity-default), \
         and other configs in the configuration file",
        names.join(", ")
    );
    Err(server.rejection(ResponseError::InvalidRequest, message))
}

fn reject_resource_type(server: &ServerState, found: i8) -> Result<(), Failure> {
    let message =
        format!("configs of resource type {found} cannot be changed: use 2 (topic), 4 (broker) or 32 (group)");
    Err(server.rejection(ResponseError::InvalidRequest, message))
}
