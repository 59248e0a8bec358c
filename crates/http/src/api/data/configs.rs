//! The configs of topics and consumer groups, and the cluster's defaults for topics.

use std::collections::BTreeMap;

use duolog_admin_api::units::config_value;
use duolog_admin_api::{self as api, AlterConfigs, AlteredConfigs, Config, Configs};
use duolog_broker::api::{ConfigChange, ConfigEdit, GroupId, TopicRef};
use duolog_types::{
    AclOperation, Action, ConfigSource, ConfigValue, ConsumptionMode, Durability, TopicConfig, broker_config_name,
    topic_config_name,
};

use super::{Context, config_effects};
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

    /// A default may be given by its broker config.
    fn own_name(self, key: &str) -> &str {
        topic_config_name(key).filter(|_| matches!(self, Self::Defaults)).unwrap_or(key)
    }

    async fn change(
        self,
        context: &Context,
        changes: &config_effects::Changes<'_>,
        validate_only: bool,
    ) -> ApiResult<()> {
        let change = |&(key, value): &(&str, Option<&str>)| {
            let key = broker_config_name(key).filter(|_| matches!(self, Self::Defaults)).unwrap_or(key).to_owned();
            match value {
                Some(value) => ConfigChange::Set(key, value.to_owned()),
                None => ConfigChange::Delete(key),
            }
        };
        let edit = ConfigEdit::Changes(changes.iter().map(change).collect());
        let controller = context.node.broker.controller();
        match self {
            Self::Topic(topic) => controller.alter_topic_config(topic.to_owned(), edit, validate_only).await?,
            Self::Group(group) => controller.alter_group_config(GroupId(group.to_owned()), edit, validate_only).await?,
            Self::Defaults => controller.alter_topic_defaults(edit, validate_only).await?,
        }
        Ok(())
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
pub(super) async fn alter(context: &Context, owner: Owner<'_>, request: AlterConfigs) -> ApiResult<AlteredConfigs> {
    context.caller.set_preview(request.dry_run);
    context.caller.authorize(owner.action(AclOperation::AlterConfigs))?;
    let AlterConfigs { durability, set, mut delete, dry_run } = request;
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
    // A broadcasting group takes over every group named `group@…`, and its ACLs replace theirs.
    if let Owner::Group(group) = owner
        && set.get("consumption.mode").is_some_and(|mode| mode != "clustering")
        && context.node.broker.metadata().group_config(&GroupId(group.to_owned())).mode()
            != ConsumptionMode::Broadcasting
    {
        context.caller.authorize(Action::on_cluster(AclOperation::AlterConfigs))?;
    }
    let changes = set.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
    let changes = changes.chain(delete.iter().map(|key| (key.as_str(), None)));
    let changes: Vec<_> = changes.map(|(key, value)| (owner.own_name(key), value)).collect();
    owner.change(context, &changes, true).await?;
    let effects = config_effects::describe(context, owner, &changes, dry_run).await?;
    if !dry_run {
        owner.change(context, &changes, false).await?;
    }
    let may_describe = context.caller.may(owner.action(AclOperation::DescribeConfigs));
    Ok(AlteredConfigs { configs: if may_describe { owner.configs(context)? } else { Vec::new() }, effects })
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
