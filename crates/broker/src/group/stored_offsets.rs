//! The committed offsets that a partition's leader reads from the coordinator of a consumer group.

use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::error::{BrokerError, ItemResult};
use crate::partition::leader_query::{Leader, LeaderQuery};

/// What a coordinator stores of a consumer group in one partition.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct StoredOffset {
    pub(crate) committed: Option<CommittedOffset>,
    /// Whether the group has Kafka members.
    pub(crate) has_members: bool,
}

impl StoredOffset {
    pub(crate) fn read(
        tables: &dyn TableReader,
        group: &GroupId,
        partition: TopicPartition,
    ) -> Result<Self, StateError> {
        let has_members = reader::has_members(tables, group)?;
        Ok(Self { committed: reader::committed_offset(tables, group, partition)?, has_members })
    }
}

/// Returns one result per item, in order. Unlike OffsetFetch, it does not need the leaders of the partitions.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadOffsets(pub(crate) Vec<(GroupId, TopicPartition)>);

impl LeaderQuery for ReadOffsets {
    const NAME: &'static str = "groups.read_offsets";
    type Response = Vec<StoredOffset>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let tables = leader.replica.tables();
        self.0
            .iter()
            .map(|(group, partition)| StoredOffset::read(&*tables, group, *partition).map_err(BrokerError::from))
            .collect()
    }
}

/// Returns whether a group has committed an offset in any partition of a topic.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HasOffsets(pub(crate) GroupId, pub(crate) TopicId);

impl LeaderQuery for HasOffsets {
    const NAME: &'static str = "groups.has_offsets";
    type Response = bool;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<bool> {
        let offsets = reader::committed_offsets(&*leader.replica.tables(), &self.0)?;
        Ok(offsets.keys().any(|partition| partition.topic == self.1))
    }
}
