//! The configs of topics and consumer groups, and the cluster's defaults for topics.

use std::collections::BTreeMap;

use duolog_admin_api::units::config_value;
use duolog_admin_api::{self as api, AlterConfigs, Config, Configs};
use duolog_broker::api::{ConfigChange, ConfigEdit, GroupId, TopicRef};
use duolog_types::{
    AclOperation, Action, ConfigSource, ConfigValue, ConsumptionMode, Durability, TopicConfig, broker_config_name,
    topic_config_name,
};

use super::Context;
use crate::error::{ApiError, ApiResult};

const REPLICATION_KEY: &str = "duolog.replication";
const FLUSH_KEY: &str = "duolog.flush";

/// What has configs.
#[derive(Clone, Copy)]
pub(super) enum Owner<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// The cluster's defaults for topics.
    Defaults,
}

impl<'a> Owner<'a> {
    fn action(self, operation: AclOperation) -> Action<'a> {
        match self {
            Self::Topic(name) => Action::on_topic(operation, name),
            Self::Group(name) => Action::on_group(operation, name),
            Self::Defaults => Action::on_cluster(operation),
        }
    }

    fn configs(self, context: &Context) -> ApiResult<Vec<Config>> {
        let (values, explicit) = match self {
            Self::Topic(name) => (
                context.node.broker.controller().topic_configs(&TopicRef::Name(name.to_owned()))?,
                api::ConfigSource::Topic,
            ),
            Self::Group(name) => (
                context.node.broker.metadata().group_config(&GroupId(name.to_owned())).describe(),
                api::ConfigSource::Group,
            ),
            Self::Defaults => (context.node.broker.metadata().topic_defaults(), api::ConfigSource::Cluster),
        };
        let config = |config: ConfigValue| Config {
            name: config.key.name.to_owned(),
            value: config.value,
            source: match config.source {
                ConfigSource::Explicit => explicit,
                ConfigSource::ClusterDefault => api::ConfigSource::Cluster,
                ConfigSource::Default => api::ConfigSource::Default,
            },
            description: config.key.doc.to_owned(),
        };
        Ok(values.into_iter().map(config).collect())
    }
}

pub(super) fn describe(context: &Context, owner: Owner<'_>) -> ApiResult<Configs> {
    context.caller.authorize(owner.action(AclOperation::DescribeConfigs))?;
    Ok(Configs { configs: owner.configs(context)? })
}

/// Changes configs, and returns them if the caller may describe them.
pub(super) async fn alter(context: &Context, owner: Owner<'_>, request: AlterConfigs) -> ApiResult<Configs> {
    context.caller.authorize(owner.action(AclOperation::AlterConfigs))?;
    let AlterConfigs { durability, set, mut delete } = request;
    let set = expand(set, durability.as_deref())?;
    for action in set.iter().filter_map(|(key, value)| TopicConfig::action_to_set(key, value)) {
        context.caller.authorize(action)?;
    }
    if set.is_empty() && delete.is_empty() {
        return Err(ApiError::invalid("nothing to change: expected `durability`, `set` or `delete`"));
    }
    let own = if matches!(owner, Owner::Defaults) { api::ConfigSource::Cluster } else { api::ConfigSource::Topic };
    let is_named = |name: &str| set.keys().chain(&delete).any(|key| topic_config_name(key).unwrap_or(key) == name);
    let mut superseded = owner.configs(context)?;
    superseded.retain(|config| config.source == own && !is_named(&config.name) && is_superseded(config, &set));
    delete.extend(superseded.into_iter().map(|config| config.name));
    let starts_broadcasting = set.get("consumption.mode").is_some_and(|mode| mode != "clustering");
    let name = |key: String| match (owner, broker_config_name(&key)) {
        (Owner::Defaults, Some(name)) => name.to_owned(),
        _ => key,
    };
    let set = set.into_iter().map(|(key, value)| ConfigChange::Set(name(key), value));
    let edit = ConfigEdit::Changes(set.chain(delete.into_iter().map(|key| ConfigChange::Delete(name(key)))).collect());
    match owner {
        Owner::Topic(topic) => {
            context.node.broker.controller().alter_topic_config(topic.to_owned(), edit, false).await?
        }
        Owner::Defaults => context.node.broker.controller().alter_topic_defaults(edit, false).await?,
        Owner::Group(group) => {
            let group = GroupId(group.to_owned());
            // A broadcasting group takes over every group named `group@…`, and its ACLs replace theirs.
            if starts_broadcasting
                && context.node.broker.metadata().group_config(&group).mode() != ConsumptionMode::Broadcasting
            {
                context.caller.authorize(Action::on_cluster(AclOperation::AlterConfigs))?;
            }
            context.node.broker.controller().alter_group_config(group, edit, false).await?;
        }
    }
    let may_describe = context.caller.may(owner.action(AclOperation::DescribeConfigs));
    Ok(Configs { configs: if may_describe { owner.configs(context)? } else { Vec::new() } })
}

/// Whether a Kafka config contradicts the replication or flush mode that is being set.
fn is_superseded(config: &Config, set: &BTreeMap<String, String>) -> bool {
    let (key, mode_of_one) = match config.name.as_str() {
        "min.insync.replicas" => (REPLICATION_KEY, "async"),
        "flush.messages" => (FLUSH_KEY, "sync"),
        _ => return false,
    };
    set.get(key).is_some_and(|mode| (config.value == "1") != (mode == mode_of_one))
}

/// Converts values with units, and adds the configs that a durability such as `sync/async` stands for.
pub(super) fn expand(
    mut configs: BTreeMap<String, String>,
    durability: Option<&str>,
) -> ApiResult<BTreeMap<String, String>> {
    for (key, value) in &mut configs {
        *value = config_value(key, value).map_err(|error| ApiError::invalid(error.to_string()))?;
    }
    let Some(durability) = durability else { return Ok(configs) };
    let Some(mode) = Durability::ALL.into_iter().find(|mode| mode.to_string() == durability) else {
        let modes = Durability::ALL.map(|mode| mode.to_string()).join(", ");
        return Err(ApiError::invalid(format!("durability {durability:?}: expected one of {modes}")));
    };
    for (key, value) in [(REPLICATION_KEY, mode.replication.to_string()), (FLUSH_KEY, mode.flush.to_string())] {
        if let Some(other) = configs.insert(key.to_owned(), value) {
            return Err(ApiError::invalid(format!(
                "config {key}={other} and the durability both set {key}: expected one of them"
            )));
        }
    }
    Ok(configs)
}

/// [`TopicConfig::weakest_durability`], according to a topic's effective configs.
pub(super) fn durability_of(configs: &[ConfigValue]) -> String {
    let selecting = [REPLICATION_KEY, FLUSH_KEY, "min.insync.replicas", "flush.messages"];
    let set =
        configs.iter().filter(|config| config.source != ConfigSource::Default && selecting.contains(&config.key.name));
    match TopicConfig::new(set.map(|config| (config.key.name, config.value.as_str()))) {
        Ok(config) if !configs.is_empty() => config.weakest_durability().to_string(),
        _ => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durability_expands_to_two_configs_and_rejects_duplicates() {
        let configs = expand(BTreeMap::new(), Some("async/sync")).unwrap();
        assert_eq!((configs[REPLICATION_KEY].as_str(), configs[FLUSH_KEY].as_str()), ("async", "sync"));
        assert!(expand(configs, Some("sync/sync")).unwrap_err().message.contains(REPLICATION_KEY));
        assert!(expand(BTreeMap::new(), Some("sync")).unwrap_err().message.contains("async/async"));
    }
}
