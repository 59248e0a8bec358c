//! A consumer group in the terms of the API.

use duolog_admin_api::{ErrorCode, GroupProtocol, Member, RocketmqProtocol};
use duolog_broker::{GroupOverview, GroupProgress, MemberOverview, RebalanceProtocol};

use crate::error::ApiError;

/// A consumer group with its members of all protocols.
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

    /// Adds RocketMQ's members. Kafka members keep deciding the protocol and the state.
    pub(super) fn add_rocketmq(&mut self, members: Vec<Member>) {
        if self.members.is_empty()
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
        let GroupOverview { id, state, strategy, members, progress, .. } = group;
        Self { id: id.0, protocol, state, strategy, members: members.into_iter().map(member).collect(), progress }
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
