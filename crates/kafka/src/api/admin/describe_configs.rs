//! DescribeConfigs (32), versions 1–4: configs of topics, of consumer groups and of this node. KIP-226, KIP-569, KIP-848.

use duolog_broker::api::{BrokerConfigValue, GroupId, TopicRef};
use duolog_types::{AclOperation, AclResourceType, ConfigSource, ConfigValue, broker_config_name};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::protocol::StrBytes;

use super::configs::config_action;
use super::link_keys::LinkKeys;
use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::string;
use crate::protocol::schema::{BOOL, INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::{ResponseSizeLimit, dedup_by_key};
use crate::server_state::{Failure, ServerState};

const SOURCE_TOPIC: i8 = 1;
const SOURCE_DYNAMIC_DEFAULT_BROKER: i8 = 3;
const SOURCE_STATIC_BROKER: i8 = 4;
const SOURCE_DEFAULT: i8 = 5;
const SOURCE_GROUP: i8 = 8;

const TYPE_BOOLEAN: i8 = 1;
const TYPE_STRING: i8 = 2;
const TYPE_LONG: i8 = 5;

/// Details requested for each config.
#[derive(Clone, Copy)]
struct DescribeOptions {
    version: i16,
    synonyms: bool,
    documentation: bool,
}

type Described = Result<Vec<DescribeConfigsResourceResult>, Failure>;

/// Kafka's ConfigSource of a topic config.
pub(crate) fn topic_config_source(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Explicit => SOURCE_TOPIC,
        ConfigSource::ClusterDefault => SOURCE_DYNAMIC_DEFAULT_BROKER,
        ConfigSource::Default => SOURCE_DEFAULT,
    }
}

impl Handler for DescribeConfigsRequest {
    const SUPPORTED: Versions = 1..=4;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::DescribeConfigs)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 4,
        fields: &[
            field(
                "resources",
                Kind::Structs(&[
                    field("resource_type", INT8),
                    field("resource_name", Kind::String),
                    field("configuration_keys", Kind::Array(&Kind::String)),
                ]),
            ),
            field("include_synonyms", BOOL),
            field("include_documentation", BOOL).from(3),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeConfigsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let options = DescribeOptions {
            version,
            synonyms: request.include_synonyms,
            documentation: version >= 3 && request.include_documentation,
        };
        dedup_by_key(&mut request.resources, |resource| (resource.resource_type, resource.resource_name.clone()));
        let capacity = ResponseSizeLimit::default();
        let link_keys = LinkKeys::read(&server, context, &request.resources).await;
        let results = request.resources.into_iter().map(|resource| {
            let response = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            let describe_all = || -> Described {
                if let Some(listing) = link_keys.group_listing(&resource) {
                    return Ok(vec![listing]);
                }
                let action =
                    config_action(AclOperation::DescribeConfigs, resource.resource_type, &resource.resource_name);
                server.authorize(context, action).map_err(|error| server.failure(&error))?;
                let mut configs = describe(&server, options, &resource)?;
                configs.extend(link_keys.of(&resource).map_err(|error| server.failure(&error))?);
                Ok(configs)
            };
            let described = capacity.rejection(&server).map_or_else(describe_all, Err);
            let response = match described {
                Ok(configs) => response.with_configs(configs).with_error_message(None),
                Err(Failure { code, message }) => response.with_error_code(code).with_error_message(message),
            };
            capacity.count(version, &response);
            response
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }
}

fn describe(server: &ServerState, options: DescribeOptions, resource: &DescribeConfigsResource) -> Described {
    // Null means all configs. Kafka treats an empty list the same way.
    let keys = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
    let is_selected = |name: &str| keys.is_none_or(|keys| keys.iter().any(|key| key.as_str() == name));
    match resource.resource_type {
        RESOURCE_TOPIC => {
            let configs = server.broker.controller().topic_configs(&TopicRef::Name(resource.resource_name.to_string()));
            let configs = configs.map_err(|error| server.failure(&error))?;
            let defaults = if options.synonyms { server.broker.metadata().topic_defaults() } else { Vec::new() };
            let entry = |c: &ConfigValue| {
                let default = defaults.iter().find(|default| default.key.name == c.key.name);
                config(options, c.key.name, c, SOURCE_TOPIC, default)
            };
            Ok(configs.iter().filter(|c| is_selected(c.key.name)).map(entry).collect())
        }
        RESOURCE_GROUP => {
            let configs =
                server.broker.metadata().group_config(&GroupId(resource.resource_name.to_string())).describe();
            Ok(configs
                .iter()
                .filter(|c| is_selected(c.key.name))
                .map(|c| config(options, c.key.name, c, SOURCE_GROUP, None))
                .collect())
        }
        RESOURCE_BROKER => {
            let configs = broker_configs(server, &resource.resource_name)?;
            let own = configs.iter().filter(|c| is_selected(c.name)).map(|c| broker_config(options, c));
            let defaults = server.broker.metadata().topic_defaults();
            let defaults = defaults.iter().filter_map(|c| {
                let name = broker_config_name(c.key.name).filter(|name| is_selected(name))?;
                let is_shown = c.source == ConfigSource::ClusterDefault || !resource.resource_name.is_empty();
                is_shown.then(|| config(options, name, c, SOURCE_DYNAMIC_DEFAULT_BROKER, Some(c)))
            });
            Ok(own.chain(defaults).collect())
        }
        other => Err(server.rejection(
            ResponseError::InvalidRequest,
            format!("resource type {other} is not supported: use 2 (topic), 4 (broker) or 32 (group)"),
        )),
    }
}

/// The node's read-only configs. The empty name means the cluster, which has only the topic defaults that are set.
fn broker_configs(server: &ServerState, name: &StrBytes) -> Result<Vec<BrokerConfigValue>, Failure> {
    let node_id = server.broker.node_id();
    match name.as_str() {
        "" => Ok(Vec::new()),
        name if name.parse() == Ok(node_id.0) => Ok(server.broker.broker_configs()),
        other => Err(server.rejection(
            ResponseError::InvalidRequest,
            format!("broker {node_id} cannot describe the configs of broker {other:?}"),
        )),
    }
}

/// `explicit` is the Kafka ConfigSource to report for an explicitly set value. `default` is the config's entry in the
/// topic defaults, if it has one.
fn config(
    options: DescribeOptions,
    name: &'static str,
    config: &ConfigValue,
    explicit: i8,
    default: Option<&ConfigValue>,
) -> DescribeConfigsResourceResult {
    let is_explicit = config.source == ConfigSource::Explicit;
    let source = if is_explicit { explicit } else { topic_config_source(config.source) };
    let response = described(options, name, &config.value, source, config.key.kafka_type())
        .with_documentation(options.documentation.then(|| StrBytes::from_static_str(config.key.doc)));
    if !options.synonyms {
        return response;
    }
    // Synonyms are in order of precedence. Defaults have the name of the broker config.
    let mut synonyms = Vec::new();
    if is_explicit {
        synonyms.push(synonym(&StrBytes::from_static_str(name), &config.value, source));
    }
    let name = default.and_then(|default| broker_config_name(default.key.name)).unwrap_or(name);
    let name = StrBytes::from_static_str(name);
    if let Some(default) = default.filter(|default| default.source == ConfigSource::ClusterDefault) {
        synonyms.push(synonym(&name, &default.value, SOURCE_DYNAMIC_DEFAULT_BROKER));
    }
    let built_in = if config.source == ConfigSource::Default { config.value.as_str() } else { config.key.default };
    synonyms.push(synonym(&name, built_in, SOURCE_DEFAULT));
    response.with_synonyms(synonyms)
}

fn broker_config(options: DescribeOptions, config: &BrokerConfigValue) -> DescribeConfigsResourceResult {
    let is_default = config.default.as_ref() == Some(&config.value);
    let source = if is_default { SOURCE_DEFAULT } else { SOURCE_STATIC_BROKER };
    let config_type = match config.value.as_str() {
        "true" | "false" => TYPE_BOOLEAN,
        value if value.parse::<i64>().is_ok() => TYPE_LONG,
        _ => TYPE_STRING,
    };
    let response = described(options, config.name, &config.value, source, config_type).with_read_only(true);
    match &config.default {
        Some(default) if options.synonyms && !is_default => {
            let mut synonyms = response.synonyms.clone();
            synonyms.push(synonym(&StrBytes::from_static_str(config.name), default, SOURCE_DEFAULT));
            response.with_synonyms(synonyms)
        }
        _ => response,
    }
}

fn described(
    options: DescribeOptions,
    name: &'static str,
    value: &str,
    source: i8,
    config_type: i8,
) -> DescribeConfigsResourceResult {
    let name = StrBytes::from_static_str(name);
    let synonyms = if options.synonyms { vec![synonym(&name, value, source)] } else { Vec::new() };
    DescribeConfigsResourceResult::default()
        .with_name(name)
        .with_value(Some(string(value)))
        .with_config_source(source)
        .with_synonyms(synonyms)
        .with_config_type(if options.version >= 3 { config_type } else { 0 })
        .with_documentation(None)
}

fn synonym(name: &StrBytes, value: &str, source: i8) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default().with_name(name.clone()).with_value(Some(string(value))).with_source(source)
}
