//! A consumer group in the terms of the API.

use std::collections::{BTreeMap, BTreeSet};

use duolog_admin_api::{ErrorCode, GroupProtocol, Member, RocketmqProtocol};
use duolog_broker::api::GroupId;
use duolog_broker::api::progress::{CommitSource, Detail, GroupProgress, KnownGroup, StoredProgress};
use duolog_broker::clients::ConnectedClient;
use duolog_broker::{Broker, GroupOverview, MemberOverview, RebalanceProtocol};
use duolog_types::{AclOperation, Action, TopicId, TopicPartition};

use super::{Context, clients};
use crate::error::ApiError;

/// A consumer group with its members of all protocols.
pub(super) struct GroupState {
    pub(super) id: GroupId,
    pub(super) protocol: GroupProtocol,
    pub(super) state: String,
    pub(super) strategy: Option<String>,
    pub(super) members: Vec<Member>,
    pub(super) stored: StoredProgress,
    /// Those of `members` that are RocketMQ's.
    pub(super) clients: Vec<ConnectedClient>,
    /// Empty until [`load_progress`].
    pub(super) progress: GroupProgress,
}

impl GroupState {
    /// A group without members or offsets.
    pub(super) fn empty(id: GroupId) -> Self {
        let protocol = GroupProtocol::None;
        let state = "Empty".to_owned();
        let (members, stored, clients, progress) = Default::default();
        Self { id, protocol, state, strategy: None, members, stored, clients, progress }
    }

    /// Removes the topics that the caller may not describe.
    pub(super) fn hide_topics(&mut self, context: &Context) {
        let is_visible = |topic: &str| context.caller.may(Action::on_topic(AclOperation::Describe, topic));
        self.stored.retain(|id| context.node.broker.metadata().topic_name(id).is_ok_and(|name| is_visible(&name)));
        for client in &mut self.clients {
            client.topics.retain(|topic, _| is_visible(topic));
        }
        for member in &mut self.members {
            member.assignment.retain(|topic, _| is_visible(topic));
            if let Some(rocketmq) = &mut member.rocketmq {
                rocketmq.subscriptions.retain(|topic, _| is_visible(topic));
            }
        }
    }

    /// The names of the topics in which it has progress.
    pub(super) fn topic_names(&self, broker: &Broker) -> BTreeMap<TopicId, String> {
        // A share group has none where it has not fetched.
        let known = self.progress.iter().filter(|(_, of)| of.is_none_or(|of| of.backlog.is_some()));
        let ids: BTreeSet<TopicId> = known.map(|(at, _)| at.topic).collect();
        ids.into_iter().filter_map(|id| Some((id, broker.metadata().topic_name(id).ok()?))).collect()
    }

    /// Adds RocketMQ's members. Kafka members keep deciding the protocol and the state.
    pub(super) fn add_rocketmq(&mut self, consumers: Vec<ConnectedClient>) {
        let members: Vec<Member> = consumers.iter().cloned().filter_map(clients::member).collect();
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
        self.clients = consumers;
    }
}

/// Asks the leaders for the progress of the groups in the selected partitions. Returns why some of it is unknown.
pub(super) async fn load_progress(
    broker: &Broker,
    states: &mut [&mut GroupState],
    is_selected: &(dyn Fn(TopicPartition) -> bool + Sync),
    detail: Detail,
) -> Vec<String> {
    let known: Vec<KnownGroup<'_>> = states
        .iter()
        .map(|state| KnownGroup { id: &state.id, stored: &state.stored, clients: &state.clients })
        .collect();
    let (found, warnings) = broker.operations().progress(&known, is_selected, detail).await;
    for (state, progress) in states.iter_mut().zip(found) {
        state.progress = progress;
    }
    warnings
}

impl From<GroupOverview> for GroupState {
    fn from(group: GroupOverview) -> Self {
        let protocol = match group.protocol {
            Some(RebalanceProtocol::Share) => GroupProtocol::Share,
            _ if group.progress.has_commits_of(CommitSource::Pop) && group.members.is_empty() => {
                GroupProtocol::Rocketmq
            }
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
        let GroupOverview { id, state, strategy, members, progress: stored, .. } = group;
        let members = members.into_iter().map(member).collect();
        Self { protocol, state, strategy, members, stored, ..Self::empty(id) }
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
