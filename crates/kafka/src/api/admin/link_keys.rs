//! The read-only keys of DescribeConfigs through which a link reads what Kafka's protocol lacks.
//!
//! A response has one only if the request names it. They need version 4, whose strings have no length limit.

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::BrokerError;
use duolog_broker::api::ItemResult;
use duolog_types::link::{GROUPS_KEY, LAYOUT_KEY, PENDING_KEY, PendingState};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use serde_json::{Value, json};

use crate::api::{RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::protocol::convert::string;
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

const VERSION_MIN: i16 = 4;

/// The values for one request.
pub(super) struct LinkKeys<'a> {
    server: &'a ServerState,
    context: &'a RequestContext,
    /// By topic.
    pending: ItemResult<BTreeMap<String, Vec<PendingState>>>,
}

impl<'a> LinkKeys<'a> {
    /// Queries the leaders once for all topics.
    pub(super) async fn read(
        server: &'a ServerState,
        context: &'a RequestContext,
        resources: &[DescribeConfigsResource],
    ) -> Self {
        let mut keys = Self { server, context, pending: Ok(BTreeMap::new()) };
        let mut topics = BTreeSet::new();
        for resource in resources.iter().filter(|resource| keys.is_named(resource, RESOURCE_TOPIC, PENDING_KEY)) {
            let action = Action::on_topic(AclOperation::DescribeConfigs, &resource.resource_name);
            topics.extend(server.authorize(context, action).is_ok().then(|| resource.resource_name.to_string()));
        }
        if !topics.is_empty() {
            keys.pending = server.broker.mirrors().pending(topics).await;
        }
        keys
    }

    /// The groups with configs, if the resource asks for them. Like ListGroups, it needs no permission and hides groups instead.
    pub(super) fn group_listing(&self, resource: &DescribeConfigsResource) -> Option<DescribeConfigsResourceResult> {
        (resource.resource_name.is_empty() && self.is_named(resource, RESOURCE_GROUP, GROUPS_KEY)).then(|| {
            let groups = self.server.broker.metadata().configured_groups().into_iter().map(|group| group.0);
            entry(GROUPS_KEY, &groups.filter(|group| self.is_visible(group)).collect())
        })
    }

    /// The named keys of a resource whose configs the client may describe.
    pub(super) fn of(&self, resource: &DescribeConfigsResource) -> ItemResult<Vec<DescribeConfigsResourceResult>> {
        let topic = resource.resource_name.as_str();
        let mut entries = Vec::new();
        if self.is_named(resource, RESOURCE_TOPIC, LAYOUT_KEY) {
            entries.push(entry(LAYOUT_KEY, &json!(self.server.broker.mirrors().layout(topic)?)));
        }
        if self.is_named(resource, RESOURCE_TOPIC, PENDING_KEY) {
            let states = self.pending.as_ref().map_err(BrokerError::clone)?.get(topic).cloned();
            let mut states = states.ok_or_else(|| BrokerError::UnknownTopic(topic.to_owned()))?;
            for state in &mut states {
                state.group.take_if(|group| !self.is_visible(group));
            }
            entries.push(entry(PENDING_KEY, &json!(states)));
        }
        Ok(entries)
    }

    fn is_named(&self, resource: &DescribeConfigsResource, resource_type: i8, key: &str) -> bool {
        self.context.header.version >= VERSION_MIN
            && resource.resource_type == resource_type
            && resource.configuration_keys.iter().flatten().any(|named| named.as_str() == key)
    }

    fn is_visible(&self, group: &str) -> bool {
        self.server.is_visible(self.context, AclResourceType::Group, group)
    }
}

/// Its source and its type are Kafka's UNKNOWN.
fn entry(key: &str, value: &Value) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult::default()
        .with_name(string(key))
        .with_value(Some(string(value.to_string())))
        .with_config_source(0)
        .with_read_only(true)
}
