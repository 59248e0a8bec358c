//! ListOffsets and OffsetForLeaderEpoch for many partitions.

use std::collections::BTreeMap;

use duolog_types::TopicId;
use futures_util::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest, TopicName};
use tokio::time::{Instant, sleep};

use super::{Api, BACKOFF, Client, ClientError, IsolationLevel, Position, TopicInfo, api, check, text};

const LIST_OFFSETS: Api = api("ListOffsets", 4, 7);
const OFFSET_FOR_LEADER_EPOCH: Api = api("OffsetForLeaderEpoch", 3, 4);
/// The replica id of a consumer.
const CONSUMER: BrokerId = BrokerId(-1);

/// The offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset if the client reads committed.
    Latest,
    /// The first record with this timestamp or a later one, in milliseconds since the epoch.
    AtOrAfter(i64),
}

impl OffsetSpec {
    fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::AtOrAfter(ms) => ms.max(0),
        }
    }
}

/// An offset that was found; `None` when no record is that late.
pub type FoundOffset = Option<i64>;

/// The offsets of a topic by partition, or the error of one partition.
type TopicOffsets = Result<BTreeMap<i32, FoundOffset>, ClientError>;

/// The end of a leader epoch (KIP-320). Both fields are −1 if the node knows no such epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch that is not above the requested one.
    pub epoch: i32,
    /// The first offset after that epoch.
    pub end_offset: i64,
}

/// The offsets of a partition. They are read in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The first retained offset.
    pub log_start: i64,
    /// The first offset of an open transaction, or the high watermark.
    pub last_stable: i64,
    /// The first offset that consumers may not read yet.
    pub high_watermark: i64,
}

/// The offsets of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicBounds {
    /// See [`TopicInfo::id`].
    pub id: Option<TopicId>,
    /// By number.
    pub partitions: Vec<Bounds>,
}

impl Client {
    /// Returns the offsets of all partitions of a topic. Retries until every partition has a result.
    ///
    /// # Errors
    /// The topic is unknown, or a partition has no leader within the time-out.
    pub async fn offsets(&self, topic: &str, spec: OffsetSpec) -> Result<BTreeMap<i32, FoundOffset>, ClientError> {
        let end = Instant::now() + self.timeout();
        loop {
            let topics = [self.topic(topic).await?];
            match self.query_leaders(&topics, spec, self.isolation_level).await.remove(0) {
                Err(error) if error.is_retriable() && Instant::now() + BACKOFF < end => sleep(BACKOFF).await,
                other => return other,
            }
        }
    }

    /// Returns the bounds of topics, by name. Retries a topic until the timeout, unless it is unknown.
    ///
    /// # Errors
    /// No node is reachable.
    pub async fn bounds(
        &self,
        topics: &[String],
    ) -> Result<BTreeMap<String, Result<TopicBounds, ClientError>>, ClientError> {
        let end = Instant::now() + self.timeout();
        let mut results = BTreeMap::new();
        let mut pending = topics.to_vec();
        loop {
            let attempt = self.try_bounds(&pending).await;
            let may_retry = Instant::now() + BACKOFF < end;
            match attempt {
                Ok(found) => {
                    pending.retain(|name| matches!(found.get(name), Some(Err(error)) if error.is_outage()));
                    results.extend(found);
                }
                Err(error) if may_retry && error.is_retriable() => {}
                Err(error) => return Err(error),
            }
            if pending.is_empty() || !may_retry {
                return Ok(results);
            }
            self.switch_node();
            sleep(BACKOFF).await;
        }
    }

    async fn try_bounds(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, Result<TopicBounds, ClientError>>, ClientError> {
        let cluster = self.cluster(Some(names)).await?;
        let mut results = BTreeMap::new();
        let mut topics = Vec::new();
        for name in names {
            match cluster.topics.get(name).cloned().unwrap_or_else(|| Err(no_leader(name))) {
                Ok(topic) => topics.push(topic),
                Err(error) => drop(results.insert(name.clone(), Err(error))),
            }
        }
        let starts = self.query_leaders(&topics, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted).await;
        let stable = self.query_leaders(&topics, OffsetSpec::Latest, IsolationLevel::ReadCommitted).await;
        let ends = self.query_leaders(&topics, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await;
        for (index, topic) in topics.iter().enumerate() {
            results.insert(topic.name.clone(), topic_bounds(topic, &starts[index], &stable[index], &ends[index]));
        }
        Ok(results)
    }

    /// Sends one request to each leader. Returns one result per topic.
    async fn query_leaders(
        &self,
        topics: &[TopicInfo],
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Vec<TopicOffsets> {
        let mut results: Vec<TopicOffsets> = vec![Ok(BTreeMap::new()); topics.len()];
        let mut by_leader: BTreeMap<i32, (Vec<usize>, Vec<Position>)> = BTreeMap::new();
        for (index, topic) in topics.iter().enumerate() {
            for partition in &topic.partitions {
                match topic.locate(partition.partition, 0) {
                    Ok((leader, position)) => {
                        let (indexes, positions) = by_leader.entry(leader).or_default();
                        indexes.push(index);
                        positions.push(position);
                    }
                    Err(error) => results[index] = Err(error),
                }
            }
        }
        let mut calls = Vec::new();
        for (leader, (_, positions)) in &by_leader {
            calls.push(self.offsets_at(*leader, positions, spec, isolation));
        }
        let responses = join_all(calls).await;
        for ((indexes, positions), response) in by_leader.values().zip(responses) {
            let offsets = response.unwrap_or_else(|error| vec![Err(error); positions.len()]);
            for ((index, position), offset) in indexes.iter().zip(positions).zip(offsets) {
                let Ok(found) = &mut results[*index] else { continue };
                match offset {
                    Ok(offset) => _ = found.insert(position.partition, offset),
                    Err(error) => results[*index] = Err(error),
                }
            }
        }
        results
    }

    /// Looks offsets up at one node, without retries. Returns one result per position.
    ///
    /// # Errors
    /// The node is unreachable.
    pub async fn offsets_at(
        &self,
        node: i32,
        positions: &[Position],
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<Vec<Result<FoundOffset, ClientError>>, ClientError> {
        let request = |_version| {
            let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
            for position in positions {
                let entry = ListOffsetsPartition::default()
                    .with_partition_index(position.partition)
                    .with_current_leader_epoch(position.leader_epoch);
                topics.entry(&position.topic).or_default().push(entry.with_timestamp(spec.timestamp()));
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default().with_name(TopicName(text(name))).with_partitions(partitions)
            });
            ListOffsetsRequest::default()
                .with_replica_id(CONSUMER)
                .with_isolation_level(isolation as i8)
                .with_topics(topics.collect())
        };
        let response = self.call_node(node, LIST_OFFSETS, self.attempt(), request).await?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let offset = (partition.offset >= 0).then_some(partition.offset);
                found.insert((topic.name.as_str(), partition.partition_index), (partition.error_code, offset));
            }
        }
        Ok(positions.iter().map(|position| result_of(position, &found)).collect())
    }

    /// Looks the ends of leader epochs up at one node, without retries. Returns one result per position.
    ///
    /// # Errors
    /// The node is unreachable.
    pub async fn epoch_ends_at(
        &self,
        node: i32,
        positions: &[(Position, i32)],
    ) -> Result<Vec<Result<EpochEnd, ClientError>>, ClientError> {
        let request = |_version| {
            let mut topics: BTreeMap<&str, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
            for (position, epoch) in positions {
                let entry = OffsetForLeaderPartition::default()
                    .with_partition(position.partition)
                    .with_current_leader_epoch(position.leader_epoch);
                topics.entry(&position.topic).or_default().push(entry.with_leader_epoch(*epoch));
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                OffsetForLeaderTopic::default().with_topic(TopicName(text(name))).with_partitions(partitions)
            });
            OffsetForLeaderEpochRequest::default().with_replica_id(CONSUMER).with_topics(topics.collect())
        };
        let response = self.call_node(node, OFFSET_FOR_LEADER_EPOCH, self.attempt(), request).await?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let end = EpochEnd { epoch: partition.leader_epoch, end_offset: partition.end_offset };
                found.insert((topic.topic.as_str(), partition.partition), (partition.error_code, end));
            }
        }
        Ok(positions.iter().map(|(position, _)| result_of(position, &found)).collect())
    }
}

/// `found` has an error code and a value, by topic and partition.
fn result_of<T: Copy>(position: &Position, found: &BTreeMap<(&str, i32), (i16, T)>) -> Result<T, ClientError> {
    let (code, value) = *found.get(&(&*position.topic, position.partition)).ok_or_else(|| position.no_leader())?;
    check(|| position.label(), code, None).map(|()| value)
}

fn topic_bounds(
    topic: &TopicInfo,
    starts: &TopicOffsets,
    stable: &TopicOffsets,
    ends: &TopicOffsets,
) -> Result<TopicBounds, ClientError> {
    let mut partitions = Vec::new();
    for partition in (0_i32..).take(topic.partitions.len()) {
        let offset = |offsets: &TopicOffsets| match offsets {
            Ok(offsets) => offsets.get(&partition).copied().flatten().ok_or_else(|| no_leader(&topic.name)),
            // The metadata lists the topic, so the leader has yet to learn of it.
            Err(error) if error.is_retriable() && !error.is_outage() => Err(no_leader(&topic.name)),
            Err(error) => Err(error.clone()),
        };
        partitions.push(Bounds {
            log_start: offset(starts)?,
            last_stable: offset(stable)?,
            high_watermark: offset(ends)?,
        });
    }
    Ok(TopicBounds { id: topic.id, partitions })
}

fn no_leader(topic: &str) -> ClientError {
    ClientError::NoLeader { what: format!("a partition of topic {topic:?}") }
}
