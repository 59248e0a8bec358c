//! The members and the progress of consumer groups, gathered from their coordinators.

use std::collections::{BTreeMap, BTreeSet};

use duolog_cluster::{Call, CallResult};
use duolog_leader::groups::{ConsumerGroupDescription, GroupDescription, GroupStatus, Phase};
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::error::ItemResult;
use crate::group::stored_progress::{CONSUMER, StoredProgress, assigned_partitions};
use crate::operations::Operations;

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
    /// Its committed offsets and its topics.
    pub progress: StoredProgress,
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

impl Operations {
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
            let coordinating = self.metadata.coordinating_groups();
            let is_listed = |group: &BrokerGroupId| served.contains(group) || !coordinating.contains(group);
            let effect = "the consumer groups that it coordinates are missing";
            (groups, self.missing_leaders(is_listed, effect, gathered.warnings))
        })
    }

    /// A consumer group, from its coordinator; `None` if it has neither Kafka members nor offsets.
    pub fn group_overview(&self, group: &GroupId) -> BoxFuture<'_, ItemResult<Option<GroupOverview>>> {
        self.groups().call_coordinator(group, DescribeGroup(group.clone()))
    }
}

/// Returns the data groups that a node serves, and the consumer groups that it coordinates.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListGroups;

impl Call for ListGroups {
    const NAME: &'static str = "groups.list_overviews";
    type Service = Operations;
    type Response = (Vec<BrokerGroupId>, Vec<GroupOverview>);

    async fn serve(self, operations: &Operations) -> CallResult<Self> {
        let mut broker_groups = Vec::new();
        let mut listings = Vec::new();
        let mut groups = Vec::new();
        for (id, is_served) in operations.served_data_groups() {
            // The caller warns of each data group that no node has listed.
            if is_served && let Ok(Some(listed)) = operations.groups().list_groups_of(id).await {
                broker_groups.push(id);
                listings.extend(listed);
            }
        }
        for listing in listings {
            if listing.status == GroupStatus::Classic(Phase::Empty) && listing.protocol_type.is_empty() {
                groups.push(without_members(operations, listing.group)?);
            } else {
                groups.extend(DescribeGroup(listing.group).serve(operations).await?);
            }
        }
        Ok((broker_groups, groups))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DescribeGroup(GroupId);

impl Call for DescribeGroup {
    const NAME: &'static str = "groups.overview";
    type Service = Operations;
    type Response = Option<GroupOverview>;

    async fn serve(self, operations: &Operations) -> CallResult<Self> {
        let overview = if let Some(group) = operations.groups().describe_share_group(self.0.clone()).await? {
            let partitions = operations.groups().share_partitions(self.0.clone()).await?;
            let share_partitions = Some(partitions.into_iter().flatten().collect());
            GroupOverview {
                protocol: Some(RebalanceProtocol::Share),
                progress: StoredProgress { share_partitions, ..StoredProgress::default() },
                ..consumer(operations, without_members(operations, self.0)?, group)
            }
        } else if let Some(group) = operations.groups().describe_group(self.0.clone()).await? {
            classic(without_members(operations, self.0)?, group)
        } else if let Some(group) = operations.groups().describe_consumer_group(self.0.clone()).await? {
            consumer(operations, without_members(operations, self.0)?, group)
        } else {
            return Ok(None);
        };
        Ok((overview.state != "Dead").then_some(overview))
    }
}

fn without_members(operations: &Operations, id: GroupId) -> ItemResult<GroupOverview> {
    let coordinator = operations.node_id();
    let replica = operations.replicas.get(operations.metadata.coordinating_group(&id.0)?)?;
    let progress = StoredProgress::read(&*replica.tables(), &operations.metadata.catalog(), &id)?;
    let state = "Empty".to_owned();
    let members = Vec::new();
    Ok(GroupOverview { id, coordinator, protocol: None, state, strategy: None, members, progress })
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

fn consumer(operations: &Operations, empty: GroupOverview, group: ConsumerGroupDescription) -> GroupOverview {
    let members = group.members.into_iter().map(|member| {
        let mut assignment: BTreeMap<String, Vec<u32>> = BTreeMap::new();
        for at in member.assigned.keys() {
            if let Ok(topic) = operations.metadata().topic_name(at.topic) {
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
