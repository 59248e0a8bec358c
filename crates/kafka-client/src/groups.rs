//! Consumer group requests. Each goes to the group's coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::Request;

use super::{Api, Client, ClientError, api, check, text};

/// The only assignment strategy that the command line implements.
const STRATEGY: &str = "range";

const FIND_COORDINATOR: Api = api("FindCoordinator", 1, 3);
const JOIN_GROUP: Api = api("JoinGroup", 5, 5);
const SYNC_GROUP: Api = api("SyncGroup", 3, 3);
const HEARTBEAT: Api = api("Heartbeat", 3, 3);
const LEAVE_GROUP: Api = api("LeaveGroup", 3, 3);
const OFFSET_COMMIT: Api = api("OffsetCommit", 7, 8);
const OFFSET_FETCH: Api = api("OffsetFetch", 5, 7);

const PROTOCOL_TYPE: &str = "consumer";
/// FindCoordinator's key type of a consumer group.
const KEY_TYPE_GROUP: i8 = 0;

/// A member's id and generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberState {
    /// Assigned by the coordinator; empty before the first join.
    pub member_id: String,
    /// The generation of the last join; −1 before the first.
    pub generation: i32,
}

/// The result of JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// This member's id and generation.
    pub state: MemberState,
    /// Only for the group leader: each member's id and encoded subscription.
    pub members: Vec<(String, Bytes)>,
    /// Whether this member is the group leader, which assigns partitions.
    pub leads: bool,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetToCommit {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The next offset to consume.
    pub offset: i64,
}

impl Client {
    /// All committed offsets of a group, by topic and partition.
    ///
    /// # Errors
    /// For every request here: no coordinator is found within the timeout, or it rejects the request.
    pub async fn committed(&self, group: &str) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
        let request =
            |_version: i16| OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(None);
        self.with_retries(|| async {
            let response = self.at_coordinator(group, OFFSET_FETCH, self.attempt(), request).await?;
            self.check_coordinator_error(group, response.error_code)?;
            let mut committed = BTreeMap::new();
            for topic in response.topics {
                for partition in topic.partitions.iter().filter(|partition| partition.committed_offset >= 0) {
                    self.check_coordinator_error(group, partition.error_code)?;
                    committed.insert((topic.name.to_string(), partition.partition_index), partition.committed_offset);
                }
            }
            Ok(committed)
        })
        .await
    }

    /// Commits a member's offsets.
    pub async fn commit(
        &self,
        group: &str,
        member: &MemberState,
        offsets: &[OffsetToCommit],
    ) -> Result<(), ClientError> {
        let request = |_version: i16| {
            let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
            for offset in offsets {
                let partition = OffsetCommitRequestPartition::default()
                    .with_partition_index(offset.partition)
                    .with_committed_offset(offset.offset)
                    .with_committed_leader_epoch(-1)
                    .with_committed_metadata(Some(text("")));
                topics.entry(&offset.topic).or_default().push(partition);
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                OffsetCommitRequestTopic::default().with_name(TopicName(text(name))).with_partitions(partitions)
            });
            OffsetCommitRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_generation_id_or_member_epoch(member.generation)
                .with_member_id(text(&member.member_id))
                .with_group_instance_id(None)
                .with_topics(topics.collect())
        };
        self.with_retries(|| async {
            let response = self.at_coordinator(group, OFFSET_COMMIT, self.attempt(), request).await?;
            let codes = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| p.error_code));
            codes.into_iter().try_for_each(|code| self.check_coordinator_error(group, code))
        })
        .await
    }

    /// Joins a group. Returns when the next generation starts, which may take `rebalance_timeout`.
    ///
    /// # Errors
    /// MEMBER_ID_REQUIRED is handled here.
    pub async fn join(
        &self,
        group: &str,
        member: &mut MemberState,
        subscription: &Bytes,
        session_timeout: Duration,
        rebalance_timeout: Duration,
    ) -> Result<Joined, ClientError> {
        loop {
            let request = |_version: i16| {
                let protocol =
                    JoinGroupRequestProtocol::default().with_name(text(STRATEGY)).with_metadata(subscription.clone());
                JoinGroupRequest::default()
                    .with_group_id(GroupId(text(group)))
                    .with_session_timeout_ms(milliseconds(session_timeout))
                    .with_rebalance_timeout_ms(milliseconds(rebalance_timeout))
                    .with_member_id(text(&member.member_id))
                    .with_group_instance_id(None)
                    .with_protocol_type(text(PROTOCOL_TYPE))
                    .with_protocols(vec![protocol])
            };
            let limit = self.timeout() + rebalance_timeout;
            let response = self.at_coordinator(group, JOIN_GROUP, limit, request).await?;
            if ResponseError::try_from_code(response.error_code) == Some(ResponseError::MemberIdRequired) {
                member.member_id = response.member_id.to_string();
                continue;
            }
            self.check_coordinator_error(group, response.error_code)?;
            *member = MemberState { member_id: response.member_id.to_string(), generation: response.generation_id };
            let members = response.members.into_iter().map(|m| (m.member_id.to_string(), m.metadata)).collect();
            return Ok(Joined { state: member.clone(), members, leads: response.leader == response.member_id });
        }
    }

    /// Returns this member's assignment. The group leader supplies the assignments of all members.
    pub async fn sync(
        &self,
        group: &str,
        member: &MemberState,
        assignments: &[(String, Bytes)],
        rebalance_timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        let request = |_version: i16| {
            let assignment = |(member, assignment): &(String, Bytes)| {
                SyncGroupRequestAssignment::default().with_member_id(text(member)).with_assignment(assignment.clone())
            };
            SyncGroupRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_generation_id(member.generation)
                .with_member_id(text(&member.member_id))
                .with_group_instance_id(None)
                .with_assignments(assignments.iter().map(assignment).collect())
        };
        let limit = self.timeout() + rebalance_timeout;
        let response = self.at_coordinator(group, SYNC_GROUP, limit, request).await?;
        self.check_coordinator_error(group, response.error_code)?;
        Ok(response.assignment)
    }

    /// Keeps a member alive. REBALANCE_IN_PROGRESS is an error here.
    pub async fn heartbeat(&self, group: &str, member: &MemberState) -> Result<(), ClientError> {
        let request = |_version: i16| {
            HeartbeatRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_generation_id(member.generation)
                .with_member_id(text(&member.member_id))
                .with_group_instance_id(None)
        };
        let response = self.at_coordinator(group, HEARTBEAT, self.attempt(), request).await?;
        self.check_coordinator_error(group, response.error_code)
    }

    /// Removes a member from its group.
    pub async fn leave(&self, group: &str, member: &MemberState) -> Result<(), ClientError> {
        let request = |_version: i16| {
            let identity =
                MemberIdentity::default().with_member_id(text(&member.member_id)).with_group_instance_id(None);
            LeaveGroupRequest::default().with_group_id(GroupId(text(group))).with_members(vec![identity])
        };
        let response = self.at_coordinator(group, LEAVE_GROUP, self.attempt(), request).await?;
        self.check_coordinator_error(group, response.error_code)
    }

    /// Sends one request to the coordinator. After a failure, the next request looks the coordinator up again.
    async fn at_coordinator<R: Request>(
        &self,
        group: &str,
        api: Api,
        limit: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let known = self.coordinators.lock().get(group).copied();
        let node = match known {
            Some(node) => node,
            None => self.find_coordinator(group).await?,
        };
        let result = self.call_node(node, api, limit, request).await;
        if result.is_err() {
            self.coordinators.lock().remove(group);
        }
        result
    }

    async fn find_coordinator(&self, group: &str) -> Result<i32, ClientError> {
        self.with_retries(|| async {
            let request =
                |_version| FindCoordinatorRequest::default().with_key(text(group)).with_key_type(KEY_TYPE_GROUP);
            let response = self.call_any(FIND_COORDINATOR, self.attempt(), request).await?;
            check(|| group_label(group), response.error_code, response.error_message.as_ref())?;
            let node = response.node_id.0;
            if !self.nodes.lock().contains_key(&node) {
                self.addresses().await?;
            }
            self.coordinators.lock().insert(group.to_owned(), node);
            Ok(node)
        })
        .await
    }

    /// Checks the coordinator's error code. A retriable error invalidates the cached coordinator.
    fn check_coordinator_error(&self, group: &str, code: i16) -> Result<(), ClientError> {
        let result = check(|| group_label(group), code, None);
        if result.as_ref().is_err_and(ClientError::is_retriable) {
            self.coordinators.lock().remove(group);
        }
        result
    }
}

fn group_label(group: &str) -> String {
    format!("consumer group {group:?}")
}

fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
