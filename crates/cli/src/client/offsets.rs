//! ListOffsets for many partitions, grouped by leader.

use std::collections::BTreeMap;
use std::time::Instant;

use duolog_record::{NameFilter, NameSearch};
use duolog_types::Offset;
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

/// The query sent to the leaders.
#[derive(Clone, Copy)]
enum Query<'a> {
    /// The same query for each partition.
    Of(OffsetSpec),
    /// The first offset that may match a name, from a start offset per partition. Other partitions are not queried.
    MayHold(&'a BTreeMap<i32, i64>, NameFilter),
}

impl Query<'_> {
    fn is_about(self, partition: i32) -> bool {
        match self {
            Self::Of(_) => true,
            Self::MayHold(from, _) => from.contains_key(&partition),
        }
    }

    fn of(self, partition: i32) -> ListOffsetsPartition {
        let query = ListOffsetsPartition::default().with_partition_index(partition).with_current_leader_epoch(-1);
        match self {
            Self::Of(requested) => query.with_timestamp(requested.timestamp()),
            Self::MayHold(from, name) => {
                let from = Offset(from.get(&partition).copied().unwrap_or(0));
                let fields = BTreeMap::from([(NameSearch::FIELD, NameSearch { from, name }.encode())]);
                // A broker that ignores the field returns the earliest offset, so nothing is skipped.
                query.with_timestamp(OffsetSpec::Earliest.timestamp()).with_unknown_tagged_fields(fields)
            }
        }
    }
}

/// An offset that was found; `None` when no record is that late.
pub type FoundOffset = Option<i64>;

type Partition = (String, i32);

impl Client {
    /// Returns the offsets of all partitions of `topics`, without retries. A partition without a reachable leader gets
    /// its own error.
    pub async fn try_offsets(
        &self,
        topics: &[TopicInfo],
        requested: OffsetSpec,
    ) -> BTreeMap<Partition, Result<FoundOffset, ClientError>> {
        self.query_leaders(topics, Query::Of(requested)).await
    }

    async fn query_leaders(
        &self,
        topics: &[TopicInfo],
        query: Query<'_>,
    ) -> BTreeMap<Partition, Result<FoundOffset, ClientError>> {
        let mut by_leader: BTreeMap<i32, Vec<Partition>> = BTreeMap::new();
        let mut found = BTreeMap::new();
        for topic in topics {
            for partition in topic.partitions.iter().filter(|known| query.is_about(known.partition)) {
                let key = (topic.name.clone(), partition.partition);
                match partition.leader {
                    Some(leader) => by_leader.entry(leader).or_default().push(key),
                    None => {
                        let what = partition_label(&key);
                        found.insert(key, Err(ClientError::NoLeader { what }));
                    }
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
        self.query_topic(topic, Query::Of(requested)).await
    }

    /// Advances each partition's offset past the batches that cannot contain `name`. A leader scans a few thousand
    /// batches per request, so a result may only be the end of that scan.
    ///
    /// # Errors
    /// As [`Self::offsets`].
    pub async fn may_hold(
        &self,
        topic: &str,
        from: &BTreeMap<i32, i64>,
        name: NameFilter,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let reached = self.query_topic(topic, Query::MayHold(from, name)).await?;
        let later = |(partition, from): (&i32, &i64)| {
            (*partition, reached.get(partition).copied().flatten().unwrap_or(0).max(*from))
        };
        Ok(from.iter().map(later).collect())
    }

    async fn query_topic(&self, topic: &str, query: Query<'_>) -> Result<BTreeMap<i32, FoundOffset>, ClientError> {
        let end = Instant::now() + self.timeout();
        loop {
            let info = self.topic(topic).await?;
            let results = self.query_leaders(std::slice::from_ref(&info), query).await;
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
        query: Query<'_>,
    ) -> Vec<(Partition, Result<FoundOffset, ClientError>)> {
        let request = |_version| {
            let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
            for (topic, partition) in &partitions {
                topics.entry(topic).or_default().push(query.of(*partition));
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
