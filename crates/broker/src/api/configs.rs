//! Config types of the broker API.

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

/// A config of this node as DescribeConfigs shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerConfigValue {
    /// Kafka's name.
    pub name: &'static str,
    /// The effective value.
    pub value: String,
    /// The default value; `None` if the setting is required.
    pub default: Option<String>,
}
