//! The reader of one side of a verification. It decodes the committed records as a consumer does, and keeps only their digests.

use std::collections::VecDeque;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::{EpochCheck, Fetch, FetchPartition, OffsetQuery, TopicRef};
use duolog_broker::resources::Reservation;
use duolog_kafka_client::{FetchLimits, FetchedBatch, IsolationLevel, OffsetSpec, Position, complete_batches};
use duolog_node::blocking;
use duolog_record::BatchError;
use duolog_types::{Offset, TopicId};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep};

use super::comparison::Digest;
use crate::links::FetchResponse;
use crate::source::Source;
use crate::{LinkError, Links};

const FETCH_BYTES: i32 = 2 << 20;
const LIMITS: FetchLimits =
    FetchLimits { bytes_max: FETCH_BYTES, partition_bytes_max: FETCH_BYTES, wait: Duration::from_secs(1) };
/// Of one fetch. Further records are fetched again.
const DIGESTS_MAX: usize = 100_000;
const RECORD_BYTES_MAX: usize = 128 << 20;
/// It spans a leader change at the source.
const RETRY_TIME: Duration = Duration::from_secs(15);
/// The metadata of one node may be stale, so others are asked for this long before a topic counts as deleted.
const MISSING_TIME: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(250);

/// What a reader reads.
pub(super) enum Side {
    Source(Box<SourcePartition>),
    Mirror(TopicId, i32),
}

pub(super) struct Reader {
    links: Arc<Links>,
    side: Side,
    /// The records before `next` that are not taken yet.
    digests: VecDeque<Digest>,
    /// The first offset that is not read.
    pub(super) next: i64,
    /// As of the last lookup.
    pub(super) log_start: i64,
}

impl Reader {
    pub(super) fn new(links: Arc<Links>, side: Side) -> Self {
        Self { links, side, digests: VecDeque::new(), next: 0, log_start: 0 }
    }

    pub(super) fn seek(&mut self, offset: i64) {
        self.digests.clear();
        self.next = offset;
    }

    /// Removes and returns the records that were read before `end`.
    pub(super) fn take(&mut self, end: i64) -> Vec<Digest> {
        let count = self.digests.partition_point(|digest| digest.offset < end);
        self.digests.drain(..count).collect()
    }

    /// Drops the records before `offset`, and reads until `next` is above it.
    pub(super) async fn read_through(&mut self, offset: i64) -> Result<(), LinkError> {
        self.take(offset);
        self.next = self.next.max(offset);
        let deadline = Instant::now() + RETRY_TIME;
        while self.next == offset {
            let Err(error) = self.read().await else { break };
            // The cause may be a new leader, or a log start that has passed the offset.
            self.refresh_bounds().await?;
            if self.log_start > offset {
                self.next = self.log_start;
            } else if Instant::now() < deadline {
                sleep(BACKOFF).await;
            } else {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Updates `log_start`, and returns the last stable offset.
    pub(super) async fn refresh_bounds(&mut self) -> Result<i64, LinkError> {
        let (start, end) = match &mut self.side {
            Side::Source(partition) => partition.bounds().await?,
            Side::Mirror(topic, partition) => {
                let service = self.links.broker.partitions();
                let topic = *topic;
                let partition = *partition;
                let find = |query| service.list_offset(TopicRef::Id(topic), partition, query, EpochCheck::default());
                let start = find(OffsetQuery::Earliest).await?.offset.0;
                (start, find(OffsetQuery::LastStable).await?.offset.0)
            }
        };
        self.log_start = start;
        Ok(end)
    }

    /// Fetches once. It advances `next` unless it fails.
    async fn read(&mut self) -> Result<(), LinkError> {
        let from = self.next;
        let (side, batches, _memory) = match &mut self.side {
            Side::Source(partition) => {
                let (batches, memory) = partition.fetch(&self.links, from).await?;
                ("source", batches, Some(memory))
            }
            Side::Mirror(topic, partition) => {
                ("mirror", fetch_mirror(&self.links, *topic, *partition, from).await?, None)
            }
        };
        let digested = blocking(move || digest(&batches, from).map_err(std::io::Error::other)).await;
        let (digests, next) = digested.map_err(|error| unreadable(side, from, error))?;
        if next <= from {
            return Err(unreadable(side, from, "it returns no batch"));
        }
        (self.digests, self.next) = (digests, next);
        Ok(())
    }
}

/// A partition of the source.
pub(super) struct SourcePartition {
    pub(super) source: Source,
    pub(super) topic: String,
    /// The id of the topic that was copied.
    pub(super) topic_id: Option<TopicId>,
    pub(super) partition: i32,
    /// `None` when it must be looked up.
    pub(super) leader: Option<(i32, Position)>,
}

impl SourcePartition {
    async fn locate(&mut self) -> Result<(i32, Position), LinkError> {
        if let Some(leader) = &self.leader {
            return Ok(leader.clone());
        }
        let mut cluster = self.source.cluster(Some(from_ref(&self.topic))).await?;
        let topic = cluster.topics.remove(&self.topic);
        if matches!(&topic, Some(Err(error)) if error.code() == Some(ResponseError::UnknownTopicOrPartition)) {
            return Err(LinkError::NotFound(self.not_comparable("deleted")));
        }
        let topic =
            topic.ok_or_else(|| LinkError::Source(format!("the source does not list topic {:?}", self.topic)))??;
        if self.topic_id.is_some() && topic.id != self.topic_id {
            return Err(LinkError::Conflict(self.not_comparable("recreated")));
        }
        Ok(self.leader.insert(topic.locate(self.partition, 0)?).clone())
    }

    fn not_comparable(&self, event: &str) -> String {
        format!(
            "topic {:?} was {event} at the source, so its records cannot be compared: name the other topics after `duolog link verify {}`",
            self.topic, self.source.link.name
        )
    }

    /// The log start and the last stable offset, from the current leader.
    async fn bounds(&mut self) -> Result<(i64, i64), LinkError> {
        let started_at = Instant::now();
        loop {
            self.leader = None;
            let bounds = match self.offset(OffsetSpec::Earliest).await {
                Ok(start) => self.offset(OffsetSpec::Latest).await.map(|end| (start, end)),
                Err(error) => Err(error),
            };
            let retry_time = match bounds {
                Err(LinkError::Source(_)) => RETRY_TIME,
                Err(LinkError::NotFound(_)) => MISSING_TIME,
                _ => return bounds,
            };
            if started_at.elapsed() >= retry_time {
                return bounds;
            }
            self.source.client.switch_node();
            sleep(BACKOFF).await;
        }
    }

    async fn offset(&mut self, spec: OffsetSpec) -> Result<i64, LinkError> {
        let (node, position) = self.locate().await?;
        let mut offsets = self.source.client.offsets_at(node, &[position], spec, IsolationLevel::ReadCommitted).await?;
        offsets
            .remove(0)?
            .ok_or_else(|| LinkError::Source(format!("the source reports no offset of topic {:?}", self.topic)))
    }

    async fn fetch(&mut self, links: &Links, offset: i64) -> Result<(Vec<FetchedBatch>, Reservation), LinkError> {
        let (node, position) = self.locate().await?;
        let FetchResponse { results, memory } =
            links.fetch(&self.source, node, &[Position { offset, ..position }], LIMITS).await;
        let fetched = results?.remove(0)?;
        // The throttle may have changed.
        let link = links.find(&self.source.link.name)?;
        links.throttle(&link, memory.bytes()).await;
        Ok((fetched.batches, memory))
    }
}

/// Only a promoted topic has transactions, and only after the offsets that are compared. Its aborted records are not filtered.
async fn fetch_mirror(
    links: &Links,
    topic: TopicId,
    partition: i32,
    offset: i64,
) -> Result<Vec<FetchedBatch>, LinkError> {
    let partition = FetchPartition {
        topic: TopicRef::Id(topic),
        partition,
        fetch_offset: Offset(offset),
        bytes_max: FETCH_BYTES,
        epoch: EpochCheck::default(),
        last_fetched_epoch: None,
    };
    let fetch = Fetch {
        partitions: vec![partition],
        bytes_min: 1,
        bytes_max: FETCH_BYTES,
        wait_max: LIMITS.wait,
        isolation: duolog_types::IsolationLevel::ReadCommitted,
        client: Default::default(),
    };
    let fetched = links.broker.partitions().inspect(fetch).await.remove(0)?;
    let bytes: Vec<u8> = fetched.records.concat();
    let batches = complete_batches(bytes.into()).map_err(|reason| unreadable("mirror", offset, reason))?;
    Ok(batches.into_iter().map(FetchedBatch::Records).collect())
}

/// The digests of the records from an offset on, and the first offset that they do not cover.
fn digest(batches: &[FetchedBatch], mut next: i64) -> Result<(VecDeque<Digest>, i64), BatchError> {
    let mut digests = VecDeque::new();
    for fetched in batches {
        let (FetchedBatch::Records(batch) | FetchedBatch::Skipped(batch)) = fetched;
        if matches!(fetched, FetchedBatch::Records(_)) && !batch.view().is_control() && batch.view().record_count() > 0
        {
            for record in batch.stream_records(Offset(next), RECORD_BYTES_MAX)? {
                let record = record?;
                if digests.len() == DIGESTS_MAX {
                    return Ok((digests, record.offset.0));
                }
                digests.push_back(Digest::of(&record));
            }
        }
        next = next.max(batch.end_offset().0);
    }
    Ok((digests, next))
}

fn unreadable(side: &str, offset: i64, reason: impl std::fmt::Display) -> LinkError {
    LinkError::Conflict(format!("cannot read the {side} from offset {offset}: {reason}"))
}
