//! A switch that RocketMQ's tools set at one broker at a time.

use std::collections::BTreeSet;
use std::fmt;

use crate::BrokerGroupId;

const LISTED_MAX: usize = 1_024;

/// Where a switch is on. Its text is `true`, `false`, or broker groups such as `1,3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BrokerSwitch {
    /// In every broker group.
    On,
    /// In none.
    Off,
    /// In these, which are at least one.
    Only(BTreeSet<BrokerGroupId>),
}

impl BrokerSwitch {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.eq_ignore_ascii_case("false") {
            return Some(Self::Off);
        }
        if text.eq_ignore_ascii_case("true") {
            return Some(Self::On);
        }
        let ids: Option<BTreeSet<_>> = text.split(',').map(|id| id.trim().parse().ok().map(BrokerGroupId)).collect();
        ids.filter(|ids| ids.len() <= LISTED_MAX).map(Self::Only)
    }

    /// Whether it is on in a broker group.
    #[must_use]
    pub fn is_on(&self, id: BrokerGroupId) -> bool {
        match self {
            Self::On => true,
            Self::Off => false,
            Self::Only(ids) => ids.contains(&id),
        }
    }

    /// Whether it is on in any broker group.
    #[must_use]
    pub fn is_on_anywhere(&self) -> bool {
        *self != Self::Off
    }

    /// The switch after a change in one of `all` broker groups.
    #[must_use]
    pub fn with(&self, id: BrokerGroupId, is_on: bool, all: &[BrokerGroupId]) -> Self {
        let ids: BTreeSet<_> =
            all.iter().copied().filter(|other| if *other == id { is_on } else { self.is_on(*other) }).collect();
        match ids.len() {
            0 => Self::Off,
            count if count == all.len() => Self::On,
            _ => Self::Only(ids),
        }
    }
}

impl fmt::Display for BrokerSwitch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::On => f.write_str("true"),
            Self::Off => f.write_str("false"),
            Self::Only(ids) => f.write_str(&ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(",")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_affects_one_broker_group() {
        for (before, is_on, after) in [
            ("false", true, "2"),
            ("3, 1", true, "true"),
            ("TRUE", false, "1,3"),
            ("2", false, "false"),
            ("1", false, "1"),
        ] {
            let changed =
                BrokerSwitch::parse(before).unwrap().with(BrokerGroupId(2), is_on, &[1, 2, 3].map(BrokerGroupId));
            assert_eq!(changed.to_string(), after, "{before}");
        }
        assert_eq!(["", "yes", "1,", "-1"].map(BrokerSwitch::parse), [None, None, None, None]);
    }
}
