//! One read of all that the source has of the topics of a planned promotion.
//!
//! State moves only forward through the steps: a commit may leave a retry, and a due message gets an offset.
//!
//! ```text
//!  commits ─▶ pending state ─▶ ends
//! ```

use std::collections::BTreeMap;

use duolog_broker::{Broker, MirrorTopic};
use duolog_kafka_client::{Bounds, ClientError, TopicBounds};
use duolog_types::link::{PENDING_KEY, PendingState};
use duolog_types::{Offset, TopicPartition};
use kafka_protocol::ResponseError;

use crate::copy::with_remedies;
use crate::error::LinkError;
use crate::source::{Source, duolog_value};
use crate::sync::commits::{Commits, locate, unreadable_offsets};
use crate::sync::topics::TOPICS_PER_BATCH;

/// The start offsets of a share group.
pub(super) type Starts = BTreeMap<TopicPartition, ShareStart>;

/// The progress of a share group in a partition of the source.
pub(super) struct ShareStart {
    pub(super) offset: Offset,
    /// See [`duolog_kafka_client::GroupOffset::lag`].
    lag: Option<u64>,
}

impl ShareStart {
    /// Where the group continues. The source's end must not have changed since before the lag was read.
    ///
    /// Kafka stores a start offset only with the next acknowledgement, so only its lag shows that a group has finished.
    pub(super) fn within(&self, bounds: &Bounds) -> Offset {
        match self.lag {
            Some(0) => Offset(bounds.high_watermark),
            Some(_) | None => Offset(self.offset.0.max(bounds.log_start).min(bounds.high_watermark)),
        }
    }
}

/// Each error is a whole message.
pub(super) struct Snapshot {
    pub(super) commits: Commits,
    /// The share groups that consume the topics, by name.
    pub(super) shares: BTreeMap<String, Result<Starts, String>>,
    /// In the order of the topics. Empty for a Kafka source.
    pub(super) pending: Vec<Result<Vec<PendingState>, String>>,
    /// In the order of the topics, by partition.
    pub(super) bounds: Vec<Result<Vec<Bounds>, String>>,
}

impl Snapshot {
    pub(super) async fn read(
        broker: &Broker,
        source: &Source,
        topics: &[MirrorTopic],
        is_duolog: bool,
    ) -> Result<Self, LinkError> {
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let commits = Commits::read(broker, source, topics).await?;
        let mut shares = BTreeMap::new();
        for (name, (node, group)) in &commits.groups {
            if group.protocol_type == "share" {
                shares.insert(name.clone(), read_starts(source, *node, name, topics).await);
            }
        }
        shares.retain(|_, starts| !starts.as_ref().is_ok_and(Starts::is_empty));
        let pending = if is_duolog { read_pending(source, &names).await? } else { Vec::new() };
        let mut all = source.client.bounds(&names).await?;
        let bounds = topics.iter().map(|topic| settled(topic, all.remove(&topic.name))).collect();
        Ok(Self { commits, shares, pending, bounds })
    }
}

async fn read_starts(source: &Source, node: i32, group: &str, topics: &[MirrorTopic]) -> Result<Starts, String> {
    let offsets = source.client.share_offsets_at(node, group).await;
    let mut starts = Starts::new();
    for offset in offsets.or_else(|error| unreadable_offsets(&error).map_or(Ok(Vec::new()), Err))? {
        let Some(partition) = locate(topics, &offset) else { continue };
        if let Some(code) = offset.error {
            return Err(format!("cannot read a start offset at the source: {code}"));
        }
        if offset.offset >= 0 {
            starts.insert(partition, ShareStart { offset: Offset(offset.offset), lag: offset.lag });
        }
    }
    Ok(starts)
}

async fn read_pending(source: &Source, names: &[String]) -> Result<Vec<Result<Vec<PendingState>, String>>, LinkError> {
    let mut all = Vec::new();
    for batch in names.chunks(TOPICS_PER_BATCH) {
        for configs in source.client.topic_configs(batch, Some(&[PENDING_KEY])).await? {
            let states = configs.map(|configs| duolog_value(&configs, PENDING_KEY)).map_err(|error| error.to_string());
            all.push(states.and_then(|states| states.ok_or_else(|| "it runs another version".to_owned())));
        }
    }
    Ok(all)
}

/// The bounds of a mirror's source, unless it has an open transaction.
fn settled(topic: &MirrorTopic, bounds: Option<Result<TopicBounds, ClientError>>) -> Result<Vec<Bounds>, String> {
    let bounds = bounds.ok_or("the source has not described the topic")?;
    let bounds = bounds.map_err(|error| match error.code() {
        Some(ResponseError::UnknownTopicOrPartition) => with_remedies(topic, "the topic was deleted at the source"),
        _ => format!("source: {error}. --accept-loss promotes the mirror as it is"),
    })?;
    if topic.mirror.source_id.is_some_and(|id| bounds.id != Some(id)) {
        return Err("the topic was recreated at the source: --accept-loss promotes the old records".to_owned());
    }
    // The high watermark is read last, so a source that grows may look the same.
    match bounds.partitions.iter().position(|bounds| bounds.last_stable < bounds.high_watermark) {
        Some(partition) => Err(format!(
            "partition {partition} has an open transaction at the source, or still grows: stop its producers, and wait until \
             their transactions end"
        )),
        None => Ok(bounds.partitions),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kafka 4.4 reports the first case after a group has accepted the offsets 8 to 12.
    #[test]
    fn only_a_lag_of_zero_moves_a_share_group_to_the_end() {
        let bounds = Bounds { log_start: 2, last_stable: 13, high_watermark: 13 };
        for (offset, lag, expected) in [(8, Some(0), 13), (7, Some(5), 7), (8, None, 8), (0, None, 2), (20, None, 13)] {
            assert_eq!(ShareStart { offset: Offset(offset), lag }.within(&bounds), Offset(expected));
        }
    }
}
