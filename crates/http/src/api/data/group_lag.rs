//! What a consumer group still has to read in each partition. `docs/concepts/consumer-groups.md` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use duolog_admin_api::{GroupOffset, GroupProtocol, RocketmqProtocol};
use duolog_broker::api::{GroupId, TopicRef};
use duolog_broker::{Broker, Ranges};
use duolog_types::{ConsumptionMode, NodeId, Offset, TopicPartition};

use super::group_state::GroupState;

#[derive(Default)]
struct Position<'a> {
    committed: Option<i64>,
    owner: Option<&'a str>,
}

/// The partitions of a group, by topic and number. [`add_times`] completes those with a lag.
pub(super) fn offsets(broker: &Broker, state: &GroupState, ranges: &Ranges) -> Vec<GroupOffset> {
    let mut rows = Vec::new();
    for ((topic, partition), Position { committed, owner }) in positions(broker, state) {
        let range = ranges.get(topic, partition);
        let share = state.shares.get(&(topic.to_owned(), partition)).copied().flatten();
        let lag = match state.protocol {
            GroupProtocol::Share => share.map(|share| share.lag),
            _ => range.map(|range| unread(committed, range.start..range.end)),
        };
        rows.push(GroupOffset {
            topic: topic.to_owned(),
            partition,
            committed,
            high_watermark: range.map(|range| range.end),
            lag,
            lag_ms: (lag == Some(0)).then_some(0),
            last_commit_ms: state.progress.commit_times_ms.get(topic).and_then(|times| times.get(&partition)).copied(),
            in_flight: share.map(|share| share.in_flight),
            member_id: owner.map(str::to_owned),
        });
    }
    rows
}

/// The partitions with a committed offset, an owner or a classic RocketMQ subscriber.
fn positions<'a>(broker: &Broker, state: &'a GroupState) -> BTreeMap<(&'a str, u32), Position<'a>> {
    let mut rows: BTreeMap<(&'a str, u32), Position<'a>> = BTreeMap::new();
    for (topic, offsets) in &state.progress.committed {
        for &(partition, offset) in offsets {
            rows.entry((topic.as_str(), partition)).or_default().committed = Some(offset);
        }
    }
    for (topic, partition) in state.shares.keys() {
        rows.entry((topic.as_str(), *partition)).or_default();
    }
    let mut subscribed = BTreeSet::<&'a str>::new();
    for member in &state.members {
        let owner = (state.protocol != GroupProtocol::Share).then_some(member.member_id.as_str());
        for (topic, partitions) in &member.assignment {
            // An assignment may name a deleted topic, which must not make the group's lag unknown.
            let count = partition_count(broker, topic);
            for &partition in partitions.iter().filter(|partition| **partition < count) {
                rows.entry((topic.as_str(), partition)).or_default().owner = owner;
            }
        }
        if let Some(consumer) = &member.rocketmq
            && consumer.client.protocol == RocketmqProtocol::Remoting
            && !consumer.broadcasting
        {
            subscribed.extend(consumer.subscriptions.keys().map(String::as_str));
        }
    }
    if broker.metadata().group_config(&GroupId(state.id.clone())).mode() == ConsumptionMode::Clustering {
        for topic in subscribed {
            for partition in 0..partition_count(broker, topic) {
                rows.entry((topic, partition)).or_default();
            }
        }
    }
    rows
}

fn partition_count(broker: &Broker, topic: &str) -> u32 {
    broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())).map_or(0, |head| head.partitions)
}

fn unread(committed: Option<i64>, retained: Range<i64>) -> u64 {
    retained.end.saturating_sub(committed.unwrap_or(0).max(retained.start)).max(0).unsigned_abs()
}

/// Sets the lags in time of several groups, with one call per leader.
pub(super) async fn add_times(broker: &Broker, ranges: &Ranges, groups: &mut [Vec<GroupOffset>]) {
    let mut lagging: Vec<&mut GroupOffset> = Vec::new();
    let mut starts = Vec::new();
    for row in groups.iter_mut().flatten() {
        if row.lag.is_some_and(|lag| lag > 0)
            && let Ok(head) = broker.metadata().topic_head(&TopicRef::Name(row.topic.clone()))
        {
            let at = TopicPartition { topic: head.id, partition: row.partition };
            starts.push((at, Offset(row.committed.unwrap_or(0))));
            lagging.push(row);
        }
    }
    let leaders: BTreeSet<NodeId> = ranges.leaders.values().copied().collect();
    let times = broker.lag_times(Vec::from_iter(leaders), starts).await;
    for (row, lag_ms) in lagging.into_iter().zip(times) {
        row.lag_ms = lag_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_the_retained_offsets_after_the_commit() {
        let lags = [None, Some(-1), Some(1), Some(3), Some(12)].map(|committed| unread(committed, 2..10));
        assert_eq!(lags, [8, 8, 8, 7, 0]);
    }
}
