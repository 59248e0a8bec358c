//! Edits of the explicit configs of topics and of consumer groups.

use duolog_types::{ConfigError, ConfigValue, GroupConfig, TopicConfig, TopicEnvironment};

use crate::error::{BrokerError, ItemResult};

/// A change to one config, as in IncrementalAlterConfigs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Set to a value.
    Set(String, String),
    /// Reset to the default.
    Delete(String),
    /// Append items to a list.
    Append(String, String),
    /// Remove items from a list.
    Subtract(String, String),
}

/// An edit of the explicit configs of a topic or consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigEdit {
    /// Incremental changes.
    Changes(Vec<ConfigChange>),
    /// Replaces all configs.
    Replacement(Vec<(String, String)>),
}

/// Validated configs.
pub(crate) trait Configs: Sized {
    fn replaced(configs: &[(String, String)]) -> Result<Self, ConfigError>;
    fn altered(&self, changes: Vec<(&str, Option<&str>)>) -> Result<Self, ConfigError>;
    fn describe(&self) -> Vec<ConfigValue>;
}

impl Configs for TopicConfig {
    fn replaced(configs: &[(String, String)]) -> Result<Self, ConfigError> {
        Self::new(configs.iter().cloned())
    }

    fn altered(&self, changes: Vec<(&str, Option<&str>)>) -> Result<Self, ConfigError> {
        self.altered(changes)
    }

    fn describe(&self) -> Vec<ConfigValue> {
        // Only lists are edited by their value, and no list depends on the environment.
        self.describe(TopicEnvironment { replicas: 1, flush_ms_max: u32::MAX })
    }
}

impl Configs for GroupConfig {
    fn replaced(configs: &[(String, String)]) -> Result<Self, ConfigError> {
        Self::new(configs.iter().cloned())
    }

    fn altered(&self, changes: Vec<(&str, Option<&str>)>) -> Result<Self, ConfigError> {
        self.altered(changes)
    }

    fn describe(&self) -> Vec<ConfigValue> {
        self.describe()
    }
}

/// The configs after an edit.
pub(crate) fn apply<C: Configs>(edit: &ConfigEdit, config: &C) -> ItemResult<C> {
    match edit {
        ConfigEdit::Changes(changes) => altered(config, changes),
        ConfigEdit::Replacement(configs) => C::replaced(configs).map_err(invalid),
    }
}

pub(crate) fn invalid(error: ConfigError) -> BrokerError {
    BrokerError::InvalidConfig(error.to_string())
}

fn altered<C: Configs>(config: &C, changes: &[ConfigChange]) -> ItemResult<C> {
    let described = config.describe();
    let items = |list: &str| -> Vec<String> {
        list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    let current = |key: &str| match described.iter().find(|value| value.key.name == key) {
        Some(value) if !value.key.is_list() => Err(BrokerError::InvalidConfig(format!(
            "config {key} is not a list: set it instead of appending or subtracting"
        ))),
        found => Ok(found.map(|value| items(&value.value)).unwrap_or_default()),
    };
    let mut edits = Vec::new();
    for change in changes {
        edits.push(match change {
            ConfigChange::Set(key, value) => (key.as_str(), Some(value.clone())),
            ConfigChange::Delete(key) => (key.as_str(), None),
            ConfigChange::Append(key, more) => {
                let mut list = current(key)?;
                for item in items(more) {
                    if !list.contains(&item) {
                        list.push(item);
                    }
                }
                (key.as_str(), Some(list.join(",")))
            }
            ConfigChange::Subtract(key, less) => {
                let mut list = current(key)?;
                let less = items(less);
                list.retain(|item| !less.contains(item));
                (key.as_str(), Some(list.join(",")))
            }
        });
    }
    config.altered(edits.iter().map(|(key, value)| (*key, value.as_deref())).collect()).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results of Kafka 4.4.0.
    #[test]
    fn append_and_subtract_require_list_configs() {
        let edit = |change: fn(String, String) -> ConfigChange, key: &str, items: &str| {
            let config = altered(&TopicConfig::default(), &[change(key.to_owned(), items.to_owned())]).ok()?;
            config.explicit().next().map(|(_, value)| value.to_owned())
        };
        assert_eq!(edit(ConfigChange::Append, "cleanup.policy", "delete").as_deref(), Some("delete"));
        assert_eq!(edit(ConfigChange::Subtract, "cleanup.policy", "delete").as_deref(), Some(""));
        assert_eq!(edit(ConfigChange::Subtract, "retention.ms", "1"), None);
    }
}
