//! Named topic and group configs: value types, validation and errors.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// A rejected config.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The key is unknown.
    #[error("unknown {what} config {key}{}", suggestion(.nearest))]
    UnknownKey {
        /// The kind of resource: topic or group.
        what: &'static str,
        /// The key as given.
        key: String,
        /// A similar known key.
        nearest: Option<&'static str>,
    },
    /// The value is invalid for the key.
    #[error("invalid value {value:?} for {key}: expected {expected}")]
    InvalidValue {
        /// The key.
        key: &'static str,
        /// The value as given.
        value: String,
        /// The accepted values.
        expected: &'static str,
    },
    /// Two configs conflict.
    #[error("{first} contradicts {second}: {remedy}")]
    Contradiction {
        /// One key and its value.
        first: String,
        /// The other key and its value.
        second: String,
        /// How to resolve the conflict.
        remedy: &'static str,
    },
}

fn suggestion(nearest: &Option<&'static str>) -> String {
    nearest.map(|key| format!("; did you mean {key}?")).unwrap_or_default()
}

/// The syntax of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An integer in min..=max.
    Integer { min: i64, max: i64 },
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, or an integer of at least 0.
    OneOfOrInteger(&'static [&'static str]),
    /// A number in 0..=1.
    Ratio,
    /// A number in 1..=100.
    Factor,
    /// true or false, in any case.
    Boolean,
    /// true, false, or a comma-separated list of broker groups.
    BrokerSwitch,
    /// A gzip level: 1..=9, or −1 for the default.
    GzipLevel,
    /// A comma-separated list of `partition:broker`, or `*`.
    Replicas,
    /// A comma-separated list of these words; it may be empty.
    ListOf(&'static [&'static str]),
    /// A comma-separated list of at most 32 delays in milliseconds, each at most 12 hours.
    Delays,
    /// As `Delays`, but it may be empty.
    OptionalDelays,
    /// Where a share group starts.
    ShareStart,
    /// A topic name by Kafka's rules that is not reserved for internal topics; it may be empty.
    UserTopic,
    /// Machine rooms and their hosts.
    MachineRooms,
    /// Any text that is no longer than a topic name; it may be empty.
    Name,
    /// A comma-separated list of broker group ids; it may be empty.
    BrokerGroups,
    /// One value of this kind, or a comma-separated list of `GROUP:VALUE` that names no broker group twice.
    PerBrokerGroup(&'static Kind),
}

pub(crate) const MINUS_ONE_OR_MORE: Kind = Kind::Integer { min: -1, max: i64::MAX };
pub(crate) const NOT_NEGATIVE: Kind = Kind::Integer { min: 0, max: i64::MAX };

impl Kind {
    /// The value as Kafka prints it, used for storing and describing; `None` if it is invalid.
    fn normalize(self, value: &str) -> Option<String> {
        let integer =
            |range: RangeInclusive<i64>| value.parse().ok().filter(|n| range.contains(n)).map(|n| n.to_string());
        let word = |word: &str| value.eq_ignore_ascii_case(word).then(|| word.to_owned());
        let as_is = |is_valid: bool| is_valid.then(|| value.to_owned());
        let list = |is_item: &dyn Fn(&str) -> bool| {
            let items: Vec<&str> =
                if value.is_empty() { Vec::new() } else { value.split(',').map(str::trim).collect() };
            items.iter().all(|item| is_item(item)).then(|| items.join(","))
        };
        match self {
            Self::Integer { min, max } => integer(min..=max),
            Self::BrokerSwitch => crate::BrokerSwitch::parse(value).map(|switch| switch.to_string()),
            Self::GzipLevel => integer(1..=9).or_else(|| integer(-1..=-1)),
            Self::OneOf(words) => as_is(words.contains(&value)),
            Self::OneOfOrInteger(words) => as_is(words.contains(&value)).or_else(|| integer(0..=i64::MAX)),
            Self::Ratio => {
                // Java's number syntax allows a type suffix.
                let ratio: f64 = value.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(value).parse().ok()?;
                (0.0..=1.0).contains(&ratio).then(|| format!("{ratio:?}"))
            }
            Self::Factor => as_is(value.parse::<f32>().is_ok_and(|f| (1.0..=100.0).contains(&f))),
            Self::Boolean => word("true").or_else(|| word("false")),
            Self::ListOf(words) => list(&|item| words.contains(&item)),
            Self::Replicas => {
                let is_id = |id: &str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_digit());
                let is_replica = |item: &str| item.split_once(':').is_some_and(|(a, b)| is_id(a) && is_id(b));
                word("*").or_else(|| list(&|item| item.is_empty() || is_replica(item)))
            }
            Self::Name => as_is(value.len() <= crate::limits::TOPIC_NAME_BYTES_MAX),
            Self::MachineRooms => as_is(crate::MachineRooms::parse(value).is_some()),
            Self::BrokerGroups if value.is_empty() => as_is(true),
            Self::BrokerGroups => {
                let groups: BTreeSet<u32> = value.split(',').map(broker_group).collect::<Option<_>>()?;
                Some(groups.iter().map(u32::to_string).collect::<Vec<_>>().join(","))
            }
            Self::PerBrokerGroup(kind) => kind.normalize(value).or_else(|| kind.normalize_per_broker_group(value)),
            Self::ShareStart => as_is(crate::ShareStart::parse(value).is_some()),
            Self::UserTopic => {
                let is_legal = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
                let is_reserved = value.starts_with("__") || matches!(value, "." | "..");
                Self::Name.normalize(value).filter(|_| is_legal && !is_reserved)
            }
            Self::OptionalDelays if value.is_empty() => as_is(true),
            Self::Delays | Self::OptionalDelays => {
                let is_one = |item: &str| item.trim().parse().is_ok_and(|ms| (1..=43_200_000).contains(&ms));
                as_is(value.split(',').count() <= 32 && value.split(',').all(is_one))
            }
        }
    }

    fn normalize_per_broker_group(self, list: &str) -> Option<String> {
        let mut items = BTreeMap::new();
        for item in list.split(',') {
            let (group, value) = item.split_once(':')?;
            let group = broker_group(group)?;
            let value = self.normalize(value.trim())?;
            if items.insert(group, format!("{group}:{value}")).is_some() {
                return None;
            }
        }
        Some(items.into_values().collect::<Vec<_>>().join(","))
    }
}

/// The id of a broker group in a list. No cluster reaches its limit, which bounds the list.
fn broker_group(id: &str) -> Option<u32> {
    id.trim().parse::<u32>().ok().filter(|id| *id < 1_024)
}

/// A known config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigKey {
    /// Its name.
    pub name: &'static str,
    /// Value when it is not set.
    pub default: &'static str,
    /// Description for users.
    pub doc: &'static str,
    /// The accepted values, for error messages.
    pub expected: &'static str,
    pub(crate) kind: Kind,
}

impl ConfigKey {
    /// Kafka's type code: 1 boolean, 2 string, 3 int, 5 long, 6 double, 7 list.
    #[must_use]
    pub fn kafka_type(&self) -> i8 {
        match self.kind {
            Kind::Boolean => 1,
            Kind::OneOf(_) | Kind::OneOfOrInteger(_) | Kind::BrokerSwitch | Kind::MachineRooms | Kind::Name => 2,
            Kind::BrokerGroups | Kind::PerBrokerGroup(_) | Kind::ShareStart | Kind::UserTopic => 2,
            Kind::GzipLevel => 3,
            Kind::Integer { max, .. } if max <= i64::from(i32::MAX) => 3,
            Kind::Integer { .. } => 5,
            Kind::Ratio | Kind::Factor => 6,
            Kind::ListOf(_) | Kind::Replicas | Kind::Delays | Kind::OptionalDelays => 7,
        }
    }

    /// Whether items can be appended to the value and subtracted from it.
    #[must_use]
    pub fn is_list(&self) -> bool {
        matches!(self.kind, Kind::ListOf(_) | Kind::Replicas | Kind::Delays | Kind::OptionalDelays | Kind::MachineRooms)
    }
}

/// The known configs of a resource type.
pub(crate) struct ConfigKeys {
    pub(crate) what: &'static str,
    pub(crate) keys: &'static [ConfigKey],
}

impl ConfigKeys {
    pub(crate) fn find(&self, key: &str) -> Result<&'static ConfigKey, ConfigError> {
        self.keys.iter().find(|known| known.name == key).ok_or_else(|| ConfigError::UnknownKey {
            what: self.what,
            key: key.to_owned(),
            nearest: crate::nearest(key, self.keys.iter().map(|known| known.name), 2),
        })
    }

    /// The value to store for a key.
    pub(crate) fn normalize(&self, key: &str, value: &str) -> Result<String, ConfigError> {
        let known = self.find(key)?;
        let value = value.trim();
        let invalid =
            || ConfigError::InvalidValue { key: known.name, value: value.to_owned(), expected: known.expected };
        known.kind.normalize(value).ok_or_else(invalid)
    }

    /// The values to store for explicit configs.
    pub(crate) fn normalize_all(
        &self,
        configs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<BTreeMap<String, String>, ConfigError> {
        let normalize = |key: String, value: String| self.normalize(&key, &value).map(|value| (key, value));
        configs.into_iter().map(|(key, value)| normalize(key.into(), value.into())).collect()
    }

    /// `explicit` with known keys set (`Some`) or removed (`None`). The values are not validated.
    pub(crate) fn alter<'a>(
        &self,
        mut explicit: BTreeMap<String, String>,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<BTreeMap<String, String>, ConfigError> {
        for (key, value) in changes {
            self.find(key)?;
            match value {
                Some(value) => explicit.insert(key.to_owned(), value.to_owned()),
                None => explicit.remove(key),
            };
        }
        Ok(explicit)
    }
}

/// Whether a value was set or is the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    /// Set on the topic or group.
    Explicit,
    /// A cluster-wide default of topics.
    ClusterDefault,
    /// The built-in default, or derived from another config.
    Default,
}

/// A config as DescribeConfigs reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigValue {
    /// The key and its documentation.
    pub key: &'static ConfigKey,
    /// The effective value.
    pub value: String,
    /// The source of the value.
    pub source: ConfigSource,
}
