//! The members and the progress of consumer groups, gathered from their coordinators.

use std::collections::{BTreeMap, BTreeSet};

use duolog_cluster::{Call, CallResult};
use duolog_leader::groups::{ConsumerGroupDescription, GroupDescription, GroupStatus, Phase};
use duolog_record::consumer_protocol::decode_assignment;
use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::reader;
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::error::ItemResult;
use crate::node::Broker;
use crate::replica::term::published::MARK;

/// The protocol type of Kafka's consumers. Groups of other types encode assignments differently.
pub(super) const CONSUMER: &str = "consumer";

/// A consumer group as its coordinator knows it.
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupOverview {
    /// Its id.
    pub id: GroupId,
    /// The node that responded.
    pub coordinator: NodeId,
    /// `None` if it has only committed offsets.
    pub protocol: Option<RebalanceProtocol>,
    /// Kafka's name of its state.
    pub state: String,
    /// Its assignor.
    pub strategy: Option<String>,
    /// Its Kafka members.
    pub members: Vec<MemberOverview>,
    /// Its committed offsets.
    pub progress: GroupProgress,
    /// The partitions of a share group. It commits no offsets: their leaders have its progress.
    pub share_partitions: Vec<TopicPartition>,
}

/// How Kafka members get their partitions.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum RebalanceProtocol {
    /// JoinGroup and SyncGroup.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
}

/// A Kafka member of a consumer group.
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberOverview {
    /// Unique in the group.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// Its `client.id`.
    pub client_id: String,
    /// Its address.
    pub host: String,
    /// Its partitions, by topic name.
    pub assignment: BTreeMap<String, Vec<u32>>,
}

/// The committed offsets of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupProgress {
    /// Partition numbers and their offsets, by topic name.
    pub committed: BTreeMap<String, Vec<(u32, i64)>>,
    /// When each offset was committed, in milliseconds since 1970, by topic name and partition number.
    pub commit_times_ms: BTreeMap<String, BTreeMap<u32, i64>>,
    /// Whether a partition leader committed an offset for RocketMQ consumers.
    pub is_rocketmq: bool,
    /// Whether an offset is the commit of a RocketMQ pull consumer, or a pending reset.
    pub is_pulled: bool,
}

impl Broker {
    /// The consumer groups of all coordinators, and why some may be missing. A group whose coordinator changes may occur twice.
    pub fn group_overviews(&self) -> BoxFuture<'_, (Vec<GroupOverview>, Vec<String>)> {
        Box::pin(async move {
            let gathered = self.calls().call_all(ListGroups).await;
            let mut served = BTreeSet::new();
            let mut groups = Vec::new();
            for (broker_groups, coordinated) in gathered.responses.into_values() {
                served.extend(broker_groups);
                groups.extend(coordinated);
            }
            let coordinating = self.0.metadata.coordinating_groups();
            let is_listed = |group: &BrokerGroupId| served.contains(group) || !coordinating.contains(group);
            let effect = "the consumer groups that it coordinates are missing";
            (groups, self.missing_leaders(is_listed, effect, gathered.warnings))
        })
    }

    /// A consumer group, from its coordinator; `None` if it has neither Kafka members nor offsets.
    pub fn group_overview(&self, group: &GroupId) -> BoxFuture<'_, ItemResult<Option<GroupOverview>>> {
        self.groups().call_coordinator(group, DescribeGroup(group.clone()))
    }

    /// The committed offsets of a consumer group in this node's replica, which is current on the coordinator. Unlike
    /// OffsetFetch, it does not need the leaders of the partitions.
    ///
    /// # Errors
    /// The catalog is not initialized, this node has no replica, or the state cannot be read.
    pub fn group_progress(&self, group: &GroupId) -> ItemResult<GroupProgress> {
        let replica = self.0.replicas.get(self.0.metadata.coordinating_group(&group.0)?)?;
        let catalog = self.0.metadata.catalog();
        let mut progress = GroupProgress::default();
        for (at, committed) in reader::committed_offsets(&*replica.tables(), group)? {
            let Some(topic) = catalog.by_id(at.topic) else { continue };
            progress.is_rocketmq |= committed.metadata == MARK;
            progress.is_pulled |=
                committed.metadata == CommittedOffset::PULL_METADATA || committed.redirects().is_some();
            progress.committed.entry(topic.row.name.clone()).or_default().push((at.partition, committed.offset.0));
            let times = progress.commit_times_ms.entry(topic.row.name.clone()).or_default();
            times.insert(at.partition, committed.commit_timestamp.0);
        }
        Ok(progress)
    }
}

/// Returns the data groups that a node serves, and the consumer groups that it coordinates.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListGroups;

impl Call for ListGroups {
    const NAME: &'static str = "groups.list";
    type Service = Broker;
    type Response = (Vec<BrokerGroupId>, Vec<GroupOverview>);

    async fn serve(self, broker: &Broker) -> CallResult<Self> {
        let mut broker_groups = Vec::new();
        let mut listings = Vec::new();
        let mut groups = Vec::new();
        for (id, is_served) in broker.served_data_groups() {
            // The caller warns of each data group that no node has listed.
            if is_served && let Ok(Some(listed)) = broker.groups().list_groups_of(id).await {
                broker_groups.push(id);
                listings.extend(listed);
            }
        }
        for listing in listings {
            if listing.status == GroupStatus::Classic(Phase::Empty) && listing.protocol_type.is_empty() {
                groups.push(without_members(broker, listing.group)?);
            } else {
                groups.extend(DescribeGroup(listing.group).serve(broker).await?);
            }
        }
        Ok((broker_groups, groups))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DescribeGroup(GroupId);

impl Call for DescribeGroup {
    const NAME: &'static str = "groups.describe";
    type Service = Broker;
    type Response = Option<GroupOverview>;

    async fn serve(self, broker: &Broker) -> CallResult<Self> {
        let overview = if let Some(group) = broker.groups().describe_share_group(self.0.clone()).await? {
            let partitions = broker.groups().share_partitions(self.0.clone()).await?;
            GroupOverview {
                protocol: Some(RebalanceProtocol::Share),
                share_partitions: partitions.into_iter().flatten().collect(),
                ..consumer(broker, without_members(broker, self.0)?, group)
            }
        } else if let Some(group) = broker.groups().describe_group(self.0.clone()).await? {
            classic(without_members(broker, self.0)?, group)
        } else if let Some(group) = broker.groups().describe_consumer_group(self.0.clone()).await? {
            consumer(broker, without_members(broker, self.0)?, group)
        } else {
            return Ok(None);
        };
        Ok((overview.state != "Dead").then_some(overview))
    }
}

fn without_members(broker: &Broker, id: GroupId) -> ItemResult<GroupOverview> {
    let coordinator = broker.node_id();
    let progress = broker.group_progress(&id)?;
    let state = "Empty".to_owned();
    let members = Vec::new();
    let share_partitions = Vec::new();
    Ok(GroupOverview { id, coordinator, protocol: None, state, strategy: None, members, progress, share_partitions })
}

fn classic(empty: GroupOverview, group: GroupDescription) -> GroupOverview {
    let is_consumer = group.protocol_type == CONSUMER;
    let members = group.members.into_iter().map(|member| MemberOverview {
        member_id: member.member_id.0,
        instance_id: member.instance_id.map(|id| id.0),
        client_id: member.client_id,
        host: member.client_host,
        assignment: assigned_partitions(&member.assignment).filter(|_| is_consumer).unwrap_or_default(),
    });
    GroupOverview {
        protocol: (!group.protocol_type.is_empty()).then_some(RebalanceProtocol::Classic),
        // The variants have Kafka's names.
        state: format!("{:?}", group.phase),
        strategy: Some(group.protocol_name).filter(|name| !name.is_empty()),
        members: members.collect(),
        ..empty
    }
}

fn consumer(broker: &Broker, empty: GroupOverview, group: ConsumerGroupDescription) -> GroupOverview {
    let members = group.members.into_iter().map(|member| {
        let mut assignment: BTreeMap<String, Vec<u32>> = BTreeMap::new();
        for at in member.assigned.keys() {
            if let Ok(topic) = broker.metadata().topic_name(at.topic) {
                assignment.entry(topic).or_default().push(at.partition);
            }
        }
        MemberOverview {
            member_id: member.id.0,
            instance_id: member.instance_id.map(|id| id.0),
            client_id: member.client_id,
            host: member.client_host,
            assignment,
        }
    });
    GroupOverview {
        protocol: Some(RebalanceProtocol::Consumer),
        state: format!("{:?}", group.phase),
        strategy: Some(group.assignor.name().to_owned()),
        members: members.collect(),
        ..empty
    }
}

/// The partitions of a consumer's assignment, by topic; `None` if it is malformed.
pub(super) fn assigned_partitions(assignment: &[u8]) -> Option<BTreeMap<String, Vec<u32>>> {
    let mut assigned: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    decode_assignment(assignment, |topic, partition| {
        // No topic has a longer name, and each partition would pay for its comparison.
        if topic.len() <= duolog_types::limits::TOPIC_NAME_BYTES_MAX {
            assigned.entry(topic.to_owned()).or_default().push(partition);
        }
    })?;
    Some(assigned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_no_topic_can_have_is_skipped() {
        for (length, count) in [(249, 1), (250, 0)] {
            let name = vec![b't'; length.into()];
            let bytes = [&[0, 0, 0, 0, 0, 1, 0, length][..], &name, &[0, 0, 0, 1], &[0; 8]].concat();
            assert_eq!(assigned_partitions(&bytes).unwrap().len(), count);
        }
    }

    #[test]
    fn assignment_is_decoded_unless_truncated() {
        let bytes = [0, 3, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 4, 0, 0, 0, 7, 0, 0, 0, 0];
        assert_eq!(assigned_partitions(&bytes), Some(BTreeMap::from([("t".to_owned(), vec![4, 7])])));
        for length in 1..bytes.len() {
            assert_eq!(assigned_partitions(&bytes[..length]), None, "{length}");
        }
    }
}
