//! The configs of tiered storage, with Kafka's rules (KIP-405, KIP-950).

use super::TopicConfig;

/// The value of `local.retention.*` that stands for that of `retention.*`.
const AS_RETENTION: i64 = -2;

/// The configs of a topic whose records are uploaded to the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TieringConfig {
    /// `local.retention.ms`; `None` if records stay local until retention deletes them.
    pub local_retention_ms: Option<u64>,
    /// `local.retention.bytes`; `None` if records stay local until retention deletes them.
    pub local_retention_bytes: Option<u64>,
}

impl TopicConfig {
    /// `remote.storage.enable`: whether the topic may have records in the bucket.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.is_true("remote.storage.enable")
    }

    /// The configs of uploads and local retention; `None` if the topic is not tiered, or has `remote.log.copy.disable`.
    #[must_use]
    pub fn tiering(&self) -> Option<TieringConfig> {
        let limit = |local: &str, total: &str, retention: Option<i64>| {
            let limit = self.local_limit(local, total);
            u64::try_from(limit).ok().filter(|_| Some(limit) != retention)
        };
        (self.is_tiered() && !self.is_true("remote.log.copy.disable")).then(|| TieringConfig {
            local_retention_ms: limit("local.retention.ms", "retention.ms", self.retention_ms()),
            local_retention_bytes: limit("local.retention.bytes", "retention.bytes", self.retention_bytes()),
        })
    }

    /// `remote.log.delete.on.disable`.
    #[must_use]
    pub fn deletes_on_disable(&self) -> bool {
        self.is_true("remote.log.delete.on.disable")
    }

    /// Two configs that conflict in a tiered topic, and the remedy.
    pub(super) fn tiering_conflict(&self) -> Option<(&'static str, &'static str, &'static str)> {
        if !self.is_tiered() {
            return None;
        }
        if self.compacts() {
            let remedy = "a topic is either tiered or compacted; choose one";
            return Some(("remote.storage.enable", "cleanup.policy", remedy));
        }
        for (lag_key, local_key, total_key) in [
            ("remote.copy.lag.ms", "local.retention.ms", "retention.ms"),
            ("remote.copy.lag.bytes", "local.retention.bytes", "retention.bytes"),
        ] {
            let local = self.local_limit(local_key, total_key);
            let total = self.integer(total_key);
            if total >= 0 && !(0..=total).contains(&local) {
                let remedy = "local retention cannot exceed retention; lower the first or raise the second";
                return Some((local_key, total_key, remedy));
            }
            if self.is_true("remote.log.copy.disable") && local != total {
                let remedy = "records that are not uploaded stay local; set the local retention to -2";
                return Some(("remote.log.copy.disable", local_key, remedy));
            }
            if local >= 0 && self.integer(lag_key) > local {
                return Some((lag_key, local_key, "the lag cannot exceed the local retention; lower the first"));
            }
        }
        None
    }

    fn local_limit(&self, local: &str, total: &str) -> i64 {
        match self.integer(local) {
            AS_RETENTION => self.integer(total),
            limit => limit,
        }
    }

    fn is_true(&self, key: &str) -> bool {
        self.set_value(key) == Some("true")
    }
}
