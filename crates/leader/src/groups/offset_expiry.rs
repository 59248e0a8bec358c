//! Expiry of committed offsets, by `offsets.retention.minutes` and by topic deletion.
//!
//! | group | its offsets expire |
//! |---|---|
//! | never had members | one retention time after their commit |
//! | classic, Empty | one retention time after it became empty, or after their commit if that was later |
//! | classic, Stable, of consumers; or of the consumer protocol | for unsubscribed topics: one retention time after their commit |
//! | any other | never |
//!
//! In the first three rows, an offset committed with its own retention time expires that long after its commit instead.
//! This follows Kafka's `ClassicGroup.offsetExpirationCondition`, except for "if that was later", which keeps offsets
//! that an administrator commits to a long-empty group. Offsets of a deleted topic expire immediately. An Empty group
//! without offsets is deleted, unless it is a share group.

use duolog_types::{TimestampMs, TopicPartition};

use super::catalog::Catalog;
use super::classic::Phase;
use super::event::Expired;
use super::group::Group;
use super::subscription::Subscription;

/// A committed offset in the applied state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// Its topic's name; `None` when the topic was deleted.
    pub topic: Option<String>,
    /// The commit time, by the clock of the leader at that time.
    pub commit_timestamp: TimestampMs,
    /// When it may expire, if the client gave a retention time.
    pub expire_timestamp: Option<TimestampMs>,
}

/// The time of a scan and the offset retention time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryRule {
    /// The leader's wall clock.
    pub now: TimestampMs,
    /// When the group became empty; `None` if unknown.
    pub empty_since: Option<TimestampMs>,
    /// How long offsets are kept.
    pub retention_ms: i64,
}

impl ExpiryRule {
    fn is_over(&self, since: TimestampMs) -> bool {
        self.now.0.saturating_sub(since.0) >= self.retention_ms
    }
}

impl Group {
    /// The expired offsets; `None` if there is nothing to delete.
    pub fn expired_offsets(&self, offsets: &[StoredOffset], rule: &ExpiryRule, catalog: &Catalog) -> Option<Expired> {
        let subscription = self.subscription(catalog);
        let is_expired = |offset: &&StoredOffset| match &offset.topic {
            None => true,
            Some(topic) => self.is_expired(topic, offset, &subscription, rule),
        };
        let expired: Vec<_> = offsets.iter().filter(is_expired).map(|o| (o.partition, o.commit_timestamp)).collect();
        let is_unused = match self {
            Self::Classic(group) => group.phase == Phase::Empty && group.pending_members.is_empty(),
            Self::Consumer(group) => group.is_vacant(),
        };
        let removes_group = is_unused && expired.len() == offsets.len();
        (removes_group || !expired.is_empty()).then(|| Expired {
            group: self.id().clone(),
            offsets: expired,
            removes_group,
        })
    }

    fn is_expired(&self, topic: &str, offset: &StoredOffset, subscription: &Subscription, rule: &ExpiryRule) -> bool {
        let committed = offset.commit_timestamp;
        let is_over = |since| offset.expire_timestamp.map_or_else(|| rule.is_over(since), |expiry| rule.now >= expiry);
        let Self::Classic(group) = self else { return !subscription.includes(topic) && is_over(committed) };
        match (&group.protocol_type, group.phase) {
            (None, Phase::Empty) => is_over(committed),
            (Some(_), Phase::Empty) => is_over(rule.empty_since.map_or(committed, |since| since.max(committed))),
            (Some(_), Phase::Stable) => group.is_of_consumers() && !subscription.includes(topic) && is_over(committed),
            (_, Phase::PreparingRebalance | Phase::CompletingRebalance | Phase::Dead) | (None, Phase::Stable) => false,
        }
    }
}
