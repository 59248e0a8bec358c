//! Client quotas: rates for users and client ids, as in Kafka (KIP-13, KIP-55, KIP-124, KIP-599).

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Most entities that can have quotas.
const ENTITIES_MAX: usize = 10_000;
/// Longest user name or client id of an entity, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The rate that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes per second that a node accepts.
    Produce,
    /// Bytes per second that a node delivers.
    Consume,
    /// The share of one thread's time that Kafka requests take on a node, in millionths of a percent.
    Request,
    /// Partitions that are created or deleted through a node, in millionths per second.
    Mutation,
}

impl QuotaKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Produce, Self::Consume, Self::Request, Self::Mutation];

    /// Kafka's key.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Consume => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
        }
    }

    /// Kafka's value for a stored rate.
    #[must_use]
    pub fn value_of(self, rate: u64) -> f64 {
        match self {
            Self::Produce | Self::Consume => rate as f64,
            Self::Request | Self::Mutation => rate as f64 / 1e6,
        }
    }

    /// The stored rate for Kafka's value.
    ///
    /// # Errors
    /// The value is out of range.
    pub fn rate_of(self, value: f64) -> Result<u64, InvalidRate> {
        let is_whole = (1.0..=i64::MAX as f64).contains(&value) && value.fract() == 0.0;
        let expected = match self {
            Self::Produce | Self::Consume if is_whole => return Ok(value as u64),
            Self::Produce | Self::Consume => "a whole number of bytes per second, at least 1",
            Self::Request | Self::Mutation if value.is_finite() && value >= 1e-6 => {
                return Ok((value * 1e6).round() as u64);
            }
            Self::Request | Self::Mutation => "a finite number, at least 0.000001",
        };
        Err(InvalidRate { kind: self, value, expected })
    }

    /// The inverse of [`QuotaKind::key`].
    #[must_use]
    pub fn from_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }
}

/// A quota value that is out of range.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("invalid value {value} for {}: expected {expected}", kind.key())]
pub struct InvalidRate {
    kind: QuotaKind,
    value: f64,
    expected: &'static str,
}

/// The user or the client id of an entity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaName {
    /// Every name that has no quota of its own. Each name gets the full rate.
    Default,
    /// One name.
    Named(String),
}

impl QuotaName {
    /// The name; `None` for the default, as in Kafka's protocol.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl fmt::Display for QuotaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name().unwrap_or("<default>"))
    }
}

/// The clients that a quota applies to. Clients that differ only in an absent part share the rate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// The user part.
    pub user: Option<QuotaName>,
    /// The client id part.
    pub client_id: Option<QuotaName>,
}

impl QuotaEntity {
    /// Kafka's entity type of the user part.
    pub const USER: &str = "user";
    /// Kafka's entity type of the client id part.
    pub const CLIENT_ID: &str = "client-id";

    /// The parts that are present, with their entity types.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let parts = [(Self::USER, self.user.as_ref()), (Self::CLIENT_ID, self.client_id.as_ref())];
        parts.into_iter().filter_map(|(entity_type, name)| Some((entity_type, name?)))
    }

    /// Names the entity, as in `user ann with client-id app`.
    #[must_use]
    pub fn describe(&self) -> String {
        let parts: Vec<String> = self.parts().map(|(entity_type, name)| format!("{entity_type} {name}")).collect();
        parts.join(" with ")
    }

    /// Describes changes of the entity's quotas, for the audit log.
    #[must_use]
    pub fn describe_changes(&self, changes: &[QuotaChange]) -> String {
        let changes = changes.iter().map(|(kind, rate)| match rate {
            Some(rate) => format!("{} {}", kind.key(), kind.value_of(*rate)),
            None => format!("{} removed", kind.key()),
        });
        format!("altered the quotas of {}: {}", self.describe(), changes.collect::<Vec<_>>().join(", "))
    }

    /// Builds an entity from Kafka's entity types and names. A name of `None` means the default.
    ///
    /// # Errors
    /// An entity type is unsupported or repeated.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self, QuotaError> {
        let mut entity = Self::default();
        for (entity_type, name) in parts {
            let part = match entity_type {
                Self::USER => &mut entity.user,
                Self::CLIENT_ID => &mut entity.client_id,
                other => return Err(QuotaError::EntityType(other.to_owned())),
            };
            if part.replace(name.map_or(QuotaName::Default, |name| QuotaName::Named(name.to_owned()))).is_some() {
                return Err(QuotaError::Parts);
            }
        }
        Ok(entity)
    }
}

/// A rejected change of quotas.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    /// The entity type is unsupported.
    #[error("quotas for entity type {0:?} are not supported: expected user or client-id")]
    EntityType(String),
    /// The entity has no part, or the same part twice.
    #[error("a quota entity must have one user, one client id, or one of each")]
    Parts,
    /// A name is empty or too long; the value is its length in bytes.
    #[error("the name of a quota entity has {0} bytes, expected 1 to {max}", max = NAME_BYTES_MAX)]
    NameLength(usize),
    /// The rate is zero.
    #[error("a quota must be at least 1 byte per second")]
    ZeroRate,
    /// Too many entities have quotas.
    #[error("at most {max} entities can have quotas: delete some, or use a default", max = ENTITIES_MAX)]
    TooMany,
}

/// A rate to set in the unit of its kind, or `None` to remove the quota.
pub type QuotaChange = (QuotaKind, Option<u64>);

/// All quotas of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClientQuotas(BTreeMap<QuotaEntity, BTreeMap<QuotaKind, u64>>);

impl ClientQuotas {
    /// The entities that have quotas, with their rates.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKind, u64>)> {
        self.0.iter()
    }

    /// Validates a change without making it.
    ///
    /// # Errors
    /// An invalid entity or rate, or too many entities.
    pub fn check(&self, entity: &QuotaEntity, changes: &[QuotaChange]) -> Result<(), QuotaError> {
        if entity.parts().next().is_none() {
            return Err(QuotaError::Parts);
        }
        let mut lengths = entity.parts().filter_map(|(_, name)| name.name()).map(str::len);
        if let Some(bytes) = lengths.find(|bytes| !(1..=NAME_BYTES_MAX).contains(bytes)) {
            return Err(QuotaError::NameLength(bytes));
        }
        if changes.iter().any(|(_, rate)| *rate == Some(0)) {
            return Err(QuotaError::ZeroRate);
        }
        let is_new = !self.0.contains_key(entity) && changes.iter().any(|(_, rate)| rate.is_some());
        if is_new && self.0.len() >= ENTITIES_MAX { Err(QuotaError::TooMany) } else { Ok(()) }
    }

    /// Makes all changes to an entity, or none.
    ///
    /// # Errors
    /// As [`ClientQuotas::check`].
    pub fn alter(&mut self, entity: QuotaEntity, changes: &[QuotaChange]) -> Result<(), QuotaError> {
        self.check(&entity, changes)?;
        let mut rates = self.0.remove(&entity).unwrap_or_default();
        for &(kind, rate) in changes {
            match rate {
                Some(rate) => rates.insert(kind, rate),
                None => rates.remove(&kind),
            };
        }
        if !rates.is_empty() {
            self.0.insert(entity, rates);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_must_be_finite() {
        for kind in QuotaKind::ALL {
            assert_eq!([1.0, f64::INFINITY, f64::NAN].map(|value| kind.rate_of(value).is_ok()), [true, false, false]);
        }
    }
}
