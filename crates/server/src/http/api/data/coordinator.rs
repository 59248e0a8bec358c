//! The coordinator's side of the group endpoints.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use duolog_admin_api::{ErrorCode, GroupProtocol, Member};
use duolog_broker::api::{
    ConsumerGroupDescription, GroupDescription, GroupError, GroupId, GroupStatus, ItemResult, OffsetCommits,
    PartitionOffset, Phase, TopicRef,
};
use duolog_broker::{Broker, BrokerError, Call, CallOptions, CallResult, GroupProgress};
use duolog_types::{BrokerGroupId, Offset};
use serde::{Deserialize, Serialize};

use crate::http::NodeHandles;
use crate::http::error::{ApiError, ApiResult};

/// The protocol type of Kafka's consumers. Groups of other types encode assignments differently.
const CONSUMER: &str = "consumer";

/// Asks a node for the groups that it coordinates.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListGroups;

impl Call for ListGroups {
    const NAME: &'static str = "http.list_groups";
    type Service = NodeHandles;
    type Response = Coordinated;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        list(&node.broker).await
    }
}

/// Asks a coordinator for a group.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DescribeGroup(pub(super) String);

impl Call for DescribeGroup {
    const NAME: &'static str = "http.describe_group";
    type Service = NodeHandles;
    type Response = Option<GroupState>;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        describe(&node.broker, self.0).await
    }
}

/// Asks a coordinator to commit offsets.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CommitOffsets {
    pub(super) group: String,
    /// Topic, partition and offset.
    pub(super) offsets: Vec<(String, u32, i64)>,
}

impl Call for CommitOffsets {
    const NAME: &'static str = "http.commit_offsets";
    type Service = NodeHandles;
    type Response = ();

    fn options(&self) -> CallOptions {
        NodeHandles::CHANGE
    }

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        commit(&node.broker, self.group, self.offsets).await
    }
}

/// Asks a coordinator to delete a group.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DeleteGroup(pub(super) String);

impl Call for DeleteGroup {
    const NAME: &'static str = "http.delete_group";
    type Service = NodeHandles;
    type Response = ();

    fn options(&self) -> CallOptions {
        NodeHandles::CHANGE
    }

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        delete(&node.broker, self.0).await
    }
}

/// The groups that a node coordinates.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Coordinated {
    pub(super) broker_groups: Vec<BrokerGroupId>,
    pub(super) groups: Vec<GroupState>,
}

/// A consumer group as its coordinator knows it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GroupState {
    pub(super) id: String,
    pub(super) protocol: GroupProtocol,
    pub(super) state: String,
    pub(super) strategy: Option<String>,
    pub(super) members: Vec<Member>,
    pub(super) progress: GroupProgress,
}

impl GroupState {
    /// A group without members or offsets.
    pub(super) fn empty(id: String) -> Self {
        let (protocol, state) = (GroupProtocol::None, "Empty".to_owned());
        Self { id, protocol, state, strategy: None, members: Vec::new(), progress: GroupProgress::default() }
    }

    /// Adds the members that use RocketMQ's remoting protocol. Kafka members keep deciding the protocol and the state.
    pub(super) fn add_remoting(&mut self, members: Vec<Member>) {
        if self.members.is_empty() && !members.is_empty() {
            (self.protocol, self.state, self.strategy) = (GroupProtocol::Remoting, "Stable".to_owned(), None);
        }
        self.members.extend(members);
    }

    fn with_progress(mut self, broker: &Broker) -> ItemResult<Self> {
        self.progress = broker.group_progress(&GroupId(self.id.clone()))?;
        // Kafka members own the committed offsets while they exist.
        if self.progress.is_rocketmq && self.members.is_empty() {
            self.protocol = GroupProtocol::Rocketmq;
        }
        Ok(self)
    }
}

async fn list(broker: &Broker) -> ApiResult<Coordinated> {
    let served = broker.served_data_groups().into_iter().filter(|(_, is_served)| *is_served);
    let broker_groups = served.map(|(group, _)| group).collect();
    let mut groups = Vec::new();
    for listing in broker.groups().list_groups().await? {
        if listing.status == GroupStatus::Classic(Phase::Empty) && listing.protocol_type.is_empty() {
            groups.push(GroupState::empty(listing.group.0).with_progress(broker)?);
        } else {
            groups.extend(describe(broker, listing.group.0).await?);
        }
    }
    Ok(Coordinated { broker_groups, groups })
}

/// Returns `None` if the group has neither members nor offsets.
async fn describe(broker: &Broker, id: String) -> ApiResult<Option<GroupState>> {
    let group = GroupId(id.clone());
    let state = if let Some(described) = broker.groups().describe_group(group.clone()).await? {
        Some(classic(id, described))
    } else {
        broker.groups().describe_consumer_group(group).await?.map(|described| consumer(broker, id, described))
    };
    Ok(state.filter(|state| state.state != "Dead").map(|state| state.with_progress(broker)).transpose()?)
}

fn classic(id: String, group: GroupDescription) -> GroupState {
    let is_consumer = group.protocol_type == CONSUMER;
    let members = group.members.into_iter().map(|member| Member {
        member_id: member.member_id.0,
        instance_id: member.instance_id.map(|id| id.0),
        client_id: member.client_id,
        host: member.client_host,
        assignment: assigned_partitions(member.assignment).filter(|_| is_consumer).unwrap_or_default(),
        remoting: None,
    });
    GroupState {
        protocol: if group.protocol_type.is_empty() { GroupProtocol::None } else { GroupProtocol::Classic },
        // The variants have Kafka's names.
        state: format!("{:?}", group.phase),
        strategy: Some(group.protocol_name).filter(|name| !name.is_empty()),
        members: members.collect(),
        ..GroupState::empty(id)
    }
}

fn consumer(broker: &Broker, id: String, group: ConsumerGroupDescription) -> GroupState {
    let members = group.members.into_iter().map(|member| {
        let mut assignment: BTreeMap<String, Vec<u32>> = BTreeMap::new();
        for at in member.assigned.keys() {
            if let Ok(topic) = broker.metadata().topic_name(at.topic) {
                assignment.entry(topic).or_default().push(at.partition);
            }
        }
        Member {
            member_id: member.id.0,
            instance_id: member.instance_id.map(|id| id.0),
            client_id: member.client_id,
            host: member.client_host,
            assignment,
            remoting: None,
        }
    });
    GroupState {
        protocol: GroupProtocol::Consumer,
        state: format!("{:?}", group.phase),
        strategy: Some(group.assignor.name().to_owned()),
        members: members.collect(),
        ..GroupState::empty(id)
    }
}

/// Decodes an assignment of Kafka's `ConsumerProtocol`; `None` if it is malformed. Later versions only append fields. Clients
/// write it, so no allocation is sized by a declared length.
///
/// ```text
/// version i16 │ count i32 { topic: length i16, bytes │ count i32 { partition i32 } } │ …
/// ```
fn assigned_partitions(mut bytes: Bytes) -> Option<BTreeMap<String, Vec<u32>>> {
    bytes.try_get_i16().ok()?;
    let mut assigned = BTreeMap::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let topic = std::str::from_utf8(bytes.get(..length)?).ok()?.to_owned();
        bytes.advance(length);
        let count = bytes.try_get_i32().ok()?;
        let partitions: Option<Vec<u32>> = (0..count).map(|_| bytes.try_get_u32().ok()).collect();
        assigned.insert(topic, partitions?);
    }
    Some(assigned)
}

/// Commits offsets like a client outside the group. The coordinator rejects that while the group has members.
async fn commit(broker: &Broker, group: String, offsets: Vec<(String, u32, i64)>) -> ApiResult<()> {
    let partitions = offsets.into_iter().map(|(topic, partition, offset)| PartitionOffset {
        topic: TopicRef::Name(topic),
        partition: partition.cast_signed(),
        offset: Offset(offset),
        leader_epoch: None,
        metadata: String::new(),
    });
    let request = OffsetCommits {
        group: GroupId(group.clone()),
        member_id: None,
        instance_id: None,
        generation: -1,
        supports_member_epochs: true,
        retention_ms: None,
        partitions: partitions.collect(),
    };
    let results = broker.groups().commit_offsets(request).await;
    let is_partial = results.iter().any(Result::is_ok);
    match results.into_iter().find_map(Result::err) {
        None => Ok(()),
        Some(BrokerError::Group(GroupError::UnknownMemberId | GroupError::RebalanceInProgress)) => Err(ApiError::new(
            ErrorCode::Conflict,
            format!("no offset was changed: a member has joined consumer group {group:?}"),
        )),
        Some(cause) => {
            let failure = ApiError::from(cause);
            if is_partial || matches!(failure.code, ErrorCode::Unavailable | ErrorCode::TimedOut) {
                return Err(ApiError::new(
                    ErrorCode::TimedOut,
                    format!("offsets may have been changed: {}", failure.message),
                ));
            }
            Err(ApiError::new(failure.code, format!("no offset was changed: {}", failure.message)))
        }
    }
}

async fn delete(broker: &Broker, group: String) -> ApiResult<()> {
    broker.groups().delete_group(GroupId(group.clone())).await.map_err(|cause| match cause {
        BrokerError::Group(GroupError::GroupIdNotFound) => unknown_group(&group),
        BrokerError::Group(GroupError::NonEmptyGroup) => non_empty_group(&group),
        cause => cause.into(),
    })
}

pub(super) fn non_empty_group(group: &str) -> ApiError {
    ApiError::new(ErrorCode::Conflict, format!("consumer group {group:?} has members: stop them first"))
}

pub(super) fn unknown_group(group: &str) -> ApiError {
    ApiError::new(
        ErrorCode::NotFound,
        format!("consumer group {group:?} does not exist; `duolog group list` shows all groups"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_is_decoded_unless_truncated() {
        let bytes = Bytes::from_static(&[0, 3, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 4, 0, 0, 0, 7]);
        assert_eq!(assigned_partitions(bytes.clone()), Some(BTreeMap::from([("t".to_owned(), vec![4, 7])])));
        for length in 0..bytes.len() {
            assert_eq!(assigned_partitions(bytes.slice(..length)), None, "{length}");
        }
    }
}
