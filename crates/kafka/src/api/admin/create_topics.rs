//! CreateTopics (19), versions 2–7. Responds once the catalog and every hosting broker group have the topic.

use std::collections::BTreeMap;

use duolog_broker::api::{CreatedTopic, NewTopic};
use duolog_types::{AclOperation, AclResourceType, Action, ConfigValue, TopicConfig};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::describe_configs::topic_config_source;
use super::mutations;
use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{duration, node_ids, string, uuid};
use crate::protocol::schema::{BOOL, INT16, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::dedup_by_key;
use crate::server_state::{Failure, ServerState};

impl Handler for CreateTopicsRequest {
    const SUPPORTED: Versions = 2..=7;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Create)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 5,
        fields: &[
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field("num_partitions", INT32),
                    field("replication_factor", INT16),
                    field(
                        "assignments",
                        Kind::Structs(&[field("partition_index", INT32), field("broker_ids", Kind::Array(&INT32))]),
                    ),
                    field("configs", Kind::Structs(&[field("name", Kind::String), field("value", Kind::String)])),
                ]),
            ),
            field("timeout_ms", INT32),
            field("validate_only", BOOL),
        ],
    };
    type Output = CreateTopicsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let mut times_named: BTreeMap<StrBytes, usize> = BTreeMap::new();
        for topic in &request.topics {
            *times_named.entry(topic.name.0.clone()).or_default() += 1;
        }
        let mut names: Vec<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        dedup_by_key(&mut names, Clone::clone);
        let mut new_topics = request
            .topics
            .into_iter()
            .filter(|topic| times_named[&topic.name.0] == 1)
            .map(new_topic)
            .collect::<Vec<_>>();
        let denied = take_denied(&mut new_topics, |topic| {
            let create = Action::on_topic(AclOperation::Create, &topic.name);
            server.authorize_or(context, create, Action::on_cluster(AclOperation::Create))?;
            let mut actions =
                topic.configs.iter().filter_map(|(key, value)| TopicConfig::action_to_set(key, value.as_ref()?));
            actions.try_for_each(|action| server.authorize(context, action))
        });
        let denied: BTreeMap<_, _> = denied.into_iter().map(|(topic, error)| (topic.name, error)).collect();
        let quota = mutations::quota(&server, context, 6);
        let created = match new_topics.is_empty() {
            true => Vec::new(),
            false => {
                server
                    .broker
                    .controller()
                    .with_quota(quota)
                    .create_topics(new_topics, duration(request.timeout_ms), request.validate_only)
                    .await
            }
        };
        mutations::throttle(&server, context, quota, &created);
        let mut created = created.into_iter();

        let results = names.into_iter().map(|name| {
            let response = CreatableTopicResult::default()
                .with_name(name.clone())
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_error_message(None);
            if times_named[&name.0] > 1 {
                let message = format!("topic {} is named more than once in the request", name.0);
                return failed(response, server.rejection(ResponseError::InvalidRequest, message));
            }
            if let Some(error) = denied.get(name.as_str()) {
                return failed(response, server.failure(error));
            }
            let describe_configs = Action::on_topic(AclOperation::DescribeConfigs, &name);
            match created.next() {
                Some(Ok(topic)) => {
                    described(response, version, topic, server.is_allowed(context, describe_configs) == Ok(true))
                }
                Some(Err(error)) => failed(response, server.failure(&error)),
                None => failed(
                    response,
                    server.rejection(ResponseError::UnknownServerError, "the broker returned no result for the topic"),
                ),
            }
        });
        CreateTopicsResponse::default().with_topics(results.collect())
    }
}

fn new_topic(topic: CreatableTopic) -> NewTopic {
    let assignments = topic.assignments.into_iter();
    NewTopic {
        name: topic.name.to_string(),
        partitions: (topic.num_partitions != -1).then_some(topic.num_partitions),
        replication_factor: (topic.replication_factor != -1).then_some(topic.replication_factor),
        assignments: assignments.map(|one| (one.partition_index, node_ids(one.broker_ids))).collect(),
        configs: topic
            .configs
            .into_iter()
            .map(|c| (c.name.to_string(), c.value.map(|value| value.to_string())))
            .collect(),
    }
}

fn failed(response: CreatableTopicResult, Failure { code, message }: Failure) -> CreatableTopicResult {
    response.with_error_code(code).with_error_message(message)
}

/// Partitions, replication factor and configs are returned from version 5 (KIP-525), if the client may
/// describe the configs. The id is returned from version 7.
fn described(
    response: CreatableTopicResult,
    version: i16,
    topic: CreatedTopic,
    may_describe: bool,
) -> CreatableTopicResult {
    let response = if version >= 7 { response.with_topic_id(uuid(topic.id)) } else { response };
    if version < 5 {
        return response;
    }
    if !may_describe {
        return response.with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code());
    }
    response
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(Some(topic.configs.iter().map(config).collect()))
}

fn config(config: &ConfigValue) -> CreatableTopicConfigs {
    CreatableTopicConfigs::default()
        .with_name(StrBytes::from_static_str(config.key.name))
        .with_value(Some(string(config.value.clone())))
        .with_config_source(topic_config_source(config.source))
}
