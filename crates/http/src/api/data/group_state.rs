//! A consumer group in the terms of the API.

use std::collections::BTreeMap;

use duolog_admin_api::{ErrorCode, GroupProtocol, Member, RocketmqProtocol};
use duolog_broker::api::GroupId;
use duolog_broker::api::share::ShareProgress;
use duolog_broker::{Broker, GroupOverview, GroupProgress, MemberOverview, RebalanceProtocol};
use duolog_types::TopicPartition;

use super::partitions::no_leader;
use crate::error::{ApiError, ApiResult};

/// A consumer group with its members of all protocols.
pub(super) struct GroupState {
    pub(super) id: String,
    pub(super) protocol: GroupProtocol,
    pub(super) state: String,
    pub(super) strategy: Option<String>,
    pub(super) members: Vec<Member>,
    /// The start offsets of a share group count as its committed offsets.
    pub(super) progress: GroupProgress,
    /// The progress of a share group, by topic and partition; `None` if the leader did not tell.
    pub(super) shares: BTreeMap<(String, u32), Option<ShareProgress>>,
    share_partitions: Vec<TopicPartition>,
}

impl GroupState {
    /// A group without members or offsets.
    pub(super) fn empty(id: String) -> Self {
        let protocol = GroupProtocol::None;
        let state = "Empty".to_owned();
        let (members, progress, shares, share_partitions) = Default::default();
        Self { id, protocol, state, strategy: None, members, progress, shares, share_partitions }
    }

    /// Asks the leaders for the progress of a share group. Partitions that it has never fetched are left out.
    pub(super) async fn load_shares(&mut self, broker: &Broker) {
        if self.share_partitions.is_empty() {
            return;
        }
        let results = broker.partitions().share_progress(&GroupId(self.id.clone()), &self.share_partitions).await;
        for (at, result) in self.share_partitions.iter().zip(results) {
            let (Ok(topic), Some(result)) = (broker.metadata().topic_name(at.topic), result.transpose()) else {
                continue;
            };
            if let Ok(share) = &result {
                self.progress.committed.entry(topic.clone()).or_default().push((at.partition, share.start_offset.0));
            }
            self.shares.insert((topic, at.partition), result.ok());
        }
    }

    /// Checks that the leaders have told the whole progress of a share group.
    pub(super) fn check_shares(&self) -> ApiResult<()> {
        let unknown = self.shares.iter().find(|(_, share)| share.is_none());
        unknown.map_or(Ok(()), |((topic, partition), _)| Err(no_leader(topic, *partition)))
    }

    /// A sum over the partitions of a share group; `None` if there are none, or one is unknown.
    pub(super) fn share_sum(&self, value: fn(ShareProgress) -> u64) -> Option<u64> {
        self.shares.values().map(|share| share.map(value)).sum::<Option<u64>>().filter(|_| !self.shares.is_empty())
    }

    /// Adds RocketMQ's members. Kafka members keep deciding the protocol and the state.
    pub(super) fn add_rocketmq(&mut self, members: Vec<Member>) {
        if self.members.is_empty()
            && self.protocol != GroupProtocol::Share
            && let Some(first) = members.iter().find_map(|member| member.rocketmq.as_ref())
        {
            self.protocol = match first.client.protocol {
                RocketmqProtocol::Grpc => GroupProtocol::Rocketmq,
                RocketmqProtocol::Remoting => GroupProtocol::Remoting,
            };
            (self.state, self.strategy) = ("Stable".to_owned(), None);
        }
        self.members.extend(members);
    }
}

impl From<GroupOverview> for GroupState {
    fn from(group: GroupOverview) -> Self {
        let protocol = match group.protocol {
            Some(RebalanceProtocol::Share) => GroupProtocol::Share,
            // Kafka members own the committed offsets while they exist.
            _ if group.progress.is_rocketmq && group.members.is_empty() => GroupProtocol::Rocketmq,
            None => GroupProtocol::None,
            Some(RebalanceProtocol::Classic) => GroupProtocol::Classic,
            Some(RebalanceProtocol::Consumer) => GroupProtocol::Consumer,
        };
        let member = |MemberOverview { member_id, instance_id, client_id, host, assignment }| Member {
            member_id,
            instance_id,
            client_id,
            host,
            assignment,
            rocketmq: None,
        };
        let GroupOverview { id, state, strategy, members, progress, share_partitions, .. } = group;
        let members = members.into_iter().map(member).collect();
        Self { id: id.0, protocol, state, strategy, members, progress, shares: BTreeMap::new(), share_partitions }
    }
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
