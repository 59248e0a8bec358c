//! A gap as an operator sees it.

use duolog_state::reader;
use duolog_state::rows::{Discarded, Evidence, Gap, GapCause, GapTopic, Replay};
use duolog_types::loss::{Coverage, LossId, LossStatus};
use duolog_types::topology::ReplicaId;
use duolog_types::{BrokerGroupId, Durability, LogIndex, Offset, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::error::{BrokerError, ItemResult};
use crate::partition::PartitionService;

/// What the end of one term of a broker group may have cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// The broker group and the term.
    pub id: LossId,
    /// The highest status of its topics.
    pub status: LossStatus,
    /// How the term ended.
    pub cause: GapCause,
    /// See [`Gap::last_index`].
    pub last_index: LogIndex,
    /// See [`Gap::from`].
    pub from: TimestampMs,
    /// See [`Gap::until`].
    pub until: Option<TimestampMs>,
    /// What the old leader has kept; `None` until it has returned.
    pub leader_coverage: Option<Coverage>,
    /// The replica whose node has the saved records.
    pub saved_by: Option<ReplicaId>,
    /// Whether an operator has dealt with it.
    pub is_dismissed: bool,
    /// By name, without those that have lost nothing.
    pub topics: Vec<TopicLoss>,
}

/// A topic of a [`LossReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLoss {
    /// Its id.
    pub id: TopicId,
    /// Its name, or its id if the catalog has lost it.
    pub name: String,
    /// If so, the name and its ACLs may belong to another topic.
    pub is_deleted: bool,
    /// The weakest mode that a producer could get.
    pub durability: Durability,
    /// The highest status of its partitions.
    pub status: LossStatus,
    /// Whether every acknowledged record that is lost is among the saved ones.
    pub is_complete: bool,
    /// The saved records with offsets.
    pub records: u64,
    /// The saved delayed and half messages.
    pub deferred: u64,
    /// Ascending, without those that have lost nothing.
    pub partitions: Vec<PartitionLoss>,
    /// Oldest first. `None` in a list, and below level 6. A query of its own reads them.
    #[serde(skip)]
    pub replays: Option<Vec<Replay>>,
}

/// A partition of a [`TopicLoss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionLoss {
    /// Its number.
    pub partition: u32,
    /// Records that were acknowledged with this offset or a higher one may be lost. Later records have reused the offsets.
    pub first_offset: Offset,
    /// `None` if the loss is only possible.
    pub discarded: Option<Discarded>,
}

impl LossReport {
    pub(super) fn new(service: &PartitionService, group: BrokerGroupId, mut gap: Gap) -> ItemResult<Self> {
        if !service.replicas.system().group().has_caught_up() {
            return Err(BrokerError::LeaderNotAvailable);
        }
        if gap.cause == GapCause::Rebuild {
            add_lost_partitions(service, group, &mut gap);
        }
        let mut topics = Vec::new();
        for (id, topic) in &gap.topics {
            topics.extend(TopicLoss::new(service, *id, topic, &gap.evidence)?);
        }
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let status = gap.status();
        Ok(Self {
            id: LossId { group, term: gap.term },
            status,
            cause: gap.cause,
            last_index: gap.last_index,
            from: gap.from,
            until: gap.until,
            leader_coverage: gap.evidence.leader,
            saved_by: gap.evidence.saved_by.filter(|_| status == LossStatus::Discarded),
            is_dismissed: gap.is_dismissed,
            topics,
        })
    }

    pub(super) fn without_partitions(mut self) -> Self {
        self.topics.iter_mut().for_each(|topic| topic.partitions = Vec::new());
        self
    }
}

impl TopicLoss {
    fn new(service: &PartitionService, id: TopicId, topic: &GapTopic, evidence: &Evidence) -> ItemResult<Option<Self>> {
        let mut status = LossStatus::None;
        let mut partitions = Vec::new();
        for (&partition, &first_offset) in &topic.ends {
            let tp = TopicPartition { topic: id, partition };
            let of_partition = evidence.status(tp, topic.durability);
            if of_partition != LossStatus::None {
                status = status.max(of_partition);
                partitions.push(PartitionLoss { partition, first_offset, discarded: evidence.saved.get(&tp).copied() });
            }
        }
        if partitions.is_empty() {
            return Ok(None);
        }
        let catalog = service.replicas.system().tables();
        let live = reader::topic_by_id(&*catalog, id)?;
        let is_deleted = live.is_none();
        let name = match live {
            Some(row) => row.name,
            None => reader::deleted_topic(&*catalog, id)?.map_or_else(|| id.to_string(), |row| row.name),
        };
        let saved = || partitions.iter().filter_map(|partition| partition.discarded);
        Ok(Some(Self {
            id,
            name,
            is_deleted,
            durability: topic.durability,
            status,
            is_complete: evidence.is_complete(topic.durability),
            records: saved().map(|saved| saved.records).sum(),
            deferred: saved().map(|saved| saved.deferred).sum(),
            partitions,
            replays: None,
        }))
    }
}

/// Adds the partitions that the survivor of a rebuild did not have. Only the catalog knows them.
fn add_lost_partitions(service: &PartitionService, group: BrokerGroupId, gap: &mut Gap) {
    for topic in service.metadata.catalog().topics().filter(|topic| Some(topic.row.created) <= gap.until) {
        for partition in topic.hosted_by(group).unwrap_or_default() {
            let new = || GapTopic { durability: topic.row.config.weakest_durability(), ends: Default::default() };
            gap.topics.entry(topic.id).or_insert_with(new).ends.entry(*partition).or_default();
        }
    }
}
