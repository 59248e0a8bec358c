//! ListOffsets for many partitions, grouped by leader.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};

use super::{Api, BACKOFF, Client, ClientError, TopicInfo, api, check, text};

const LIST_OFFSETS: Api = api("ListOffsets", 2, 7);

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

type Partition = (String, i32);

impl Client {
    /// Returns the offsets of all partitions of a topic, without retries. A partition without a reachable leader gets
    /// its own error.
    async fn query_leaders(
        &self,
        topic: &TopicInfo,
        query: OffsetSpec,
    ) -> BTreeMap<Partition, Result<FoundOffset, ClientError>> {
        let mut by_leader: BTreeMap<i32, Vec<Partition>> = BTreeMap::new();
        let mut found = BTreeMap::new();
        for partition in &topic.partitions {
            let key = (topic.name.clone(), partition.partition);
            match partition.leader {
                Some(leader) => by_leader.entry(leader).or_default().push(key),
                None => {
                    let what = partition_label(&key);
                    found.insert(key, Err(ClientError::NoLeader { what }));
                }
            }
        }
        let calls = by_leader.into_iter().map(|(leader, partitions)| self.offsets_of_leader(leader, partitions, query));
        found.extend(join_all(calls).await.into_iter().flatten());
        found
    }

    /// Returns the offsets of all partitions of a topic. Retries until every partition has a result.
    ///
    /// # Errors
    /// The topic is unknown, or a partition has no leader within the time-out.
    pub async fn offsets(&self, topic: &str, requested: OffsetSpec) -> Result<BTreeMap<i32, FoundOffset>, ClientError> {
        let end = Instant::now() + self.timeout();
        loop {
            let info = self.topic(topic).await?;
            let results = self.query_leaders(&info, requested).await;
            let all: Result<BTreeMap<i32, FoundOffset>, ClientError> =
                results.into_iter().map(|((_, partition), found)| Ok((partition, found?))).collect();
            match all {
                Err(error) if error.is_retriable() && Instant::now() + BACKOFF < end => {
                    tokio::time::sleep(BACKOFF).await;
                }
                other => return other,
            }
        }
    }

    async fn offsets_of_leader(
        &self,
        leader: i32,
        partitions: Vec<Partition>,
        query: OffsetSpec,
    ) -> Vec<(Partition, Result<FoundOffset, ClientError>)> {
        let request = |_version| {
            let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
            for (topic, partition) in &partitions {
                let entry =
                    ListOffsetsPartition::default().with_partition_index(*partition).with_current_leader_epoch(-1);
                topics.entry(topic).or_default().push(entry.with_timestamp(query.timestamp()));
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default().with_name(TopicName(text(name))).with_partitions(partitions)
            });
            ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_isolation_level(self.isolation_level as i8)
                .with_topics(topics.collect())
        };
        let response = match self.call_node(leader, LIST_OFFSETS, self.attempt(), request).await {
            Ok(response) => response,
            Err(error) => return spread(partitions, error),
        };
        let mut found = BTreeMap::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let key = (topic.name.to_string(), partition.partition_index);
                let result = check(|| partition_label(&key), partition.error_code, None)
                    .map(|()| (partition.offset >= 0).then_some(partition.offset));
                found.insert(key, result);
            }
        }
        let reply = |key: Partition| {
            let result =
                found.remove(&key).unwrap_or_else(|| Err(ClientError::NoLeader { what: partition_label(&key) }));
            (key, result)
        };
        partitions.into_iter().map(reply).collect()
    }
}

fn partition_label((topic, partition): &Partition) -> String {
    format!("partition {partition} of topic {topic:?}")
}

/// Reports a failed request for each of its partitions. The first one gets the error itself.
fn spread(partitions: Vec<Partition>, error: ClientError) -> Vec<(Partition, Result<FoundOffset, ClientError>)> {
    let mut error = Some(error);
    let failed = |key: Partition| {
        let error = error.take().unwrap_or_else(|| ClientError::NoLeader { what: partition_label(&key) });
        (key, Err(error))
    };
    partitions.into_iter().map(failed).collect()
}
