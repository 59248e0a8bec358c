//! Permissions required per RPC, as in RocketMQ 5.5. Producers need WRITE on the topic. Consumers need READ on the
//! topic and the group.
//!
//! Receipt handles and deferred message handles identify their own topic. That topic is checked in addition to the one
//! named in the request.

use duolog_broker::BrokerError;
use duolog_broker::api::lite::LIGHT_QUEUES_HEADER;
use duolog_broker::api::{TopicRef, handles};
use duolog_types::{AclOperation, AclResourceType, TopicId};

use crate::common::lite;
use crate::grpc::auth::access::{Action, RequiredActions};
use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::server_state::ServerState;
use crate::proto::settings::PubSub;
use crate::proto::{
    AckMessageRequest, ChangeInvisibleDurationRequest, Code, EndTransactionRequest,
    ForwardMessageToDeadLetterQueueRequest, GetOffsetRequest, HeartbeatRequest, MessageQueue,
    NotifyClientTerminationRequest, PullMessageRequest, QueryAssignmentRequest, QueryOffsetRequest, QueryRouteRequest,
    RecallMessageRequest, ReceiveMessageRequest, Resource, SendMessageRequest, Settings, SyncLiteSubscriptionRequest,
    UpdateOffsetRequest,
};

type ActionsResult = Result<Vec<Action>, RequestError>;

const PUB: &[AclOperation] = &[AclOperation::Write];
const SUB: &[AclOperation] = &[AclOperation::Read];
const PUB_OR_SUB: &[AclOperation] = &[AclOperation::Write, AclOperation::Read];
/// The most topics and light message queues in one send.
const SEND_ACTIONS_MAX: usize = 10_000;

fn topic(any_of: &'static [AclOperation], resource: Option<&Resource>) -> Result<Action, RequestError> {
    Ok(Action { any_of, resource_type: AclResourceType::Topic, name: names::topic(resource)? })
}

/// Permission to publish to a topic, which also allows receiving its transaction checks.
pub(crate) fn publishing(topic: &str) -> Action {
    Action { any_of: PUB, resource_type: AclResourceType::Topic, name: topic.to_owned() }
}

/// A light message queue has the permissions of a topic with its name.
fn sending(request: &SendMessageRequest) -> ActionsResult {
    let mut needs = Vec::new();
    for message in &request.messages {
        needs.push(topic(PUB, message.topic.as_ref())?);
        if let Some(list) = message.user_properties.get(LIGHT_QUEUES_HEADER) {
            needs.extend(lite::dispatched_to(list).take(SEND_ACTIONS_MAX).map(publishing));
        }
        if needs.len() > SEND_ACTIONS_MAX {
            let reason =
                format!("the request names more than {SEND_ACTIONS_MAX} queues: send fewer messages at a time");
            return Err(RequestError::new(Code::BadRequest, reason));
        }
    }
    Ok(needs)
}

fn group(resource: Option<&Resource>) -> Result<Action, RequestError> {
    Ok(Action { any_of: SUB, resource_type: AclResourceType::Group, name: names::group(resource)?.0 })
}

/// Producers name no group.
fn if_named(named: Option<&Resource>) -> ActionsResult {
    named.into_iter().filter(|named| !named.name.is_empty()).map(|named| group(Some(named))).collect()
}

/// Permission for a handle's topic. A deleted topic needs none: the handler rejects the request with a code that
/// clients do not retry.
fn topic_of(
    server: &ServerState,
    any_of: &'static [AclOperation],
    id: TopicId,
) -> Result<Option<Action>, RequestError> {
    match server.broker.metadata().topic(&TopicRef::Id(id)) {
        Ok(topic) => Ok(Some(Action { any_of, resource_type: AclResourceType::Topic, name: topic.name })),
        Err(BrokerError::UnknownTopicId(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn queue(queue: Option<&MessageQueue>) -> Result<Action, RequestError> {
    topic(SUB, queue.and_then(|queue| queue.topic.as_ref()))
}

/// Consumer permissions: the group, the named topic and the receipt handles' topics. Malformed handles are rejected
/// later.
fn consuming<'a>(
    server: &ServerState,
    group: Option<&Resource>,
    named: Option<&Resource>,
    receipts: impl Iterator<Item = &'a str>,
) -> ActionsResult {
    let mut needs = vec![self::group(group)?];
    if named.is_some() {
        needs.push(topic(SUB, named)?);
    }
    let mut topics: Vec<TopicId> =
        receipts.filter_map(|text| Some(handles::read_receipt(text).ok()?.partition.topic)).collect();
    topics.sort_unstable();
    topics.dedup();
    for id in topics {
        needs.extend(topic_of(server, SUB, id)?);
    }
    Ok(needs)
}

/// Permissions to end a transaction or recall a message.
fn sent(server: &ServerState, named: Option<&Resource>, handle: &str) -> ActionsResult {
    let mut needs = Vec::new();
    if named.is_some() {
        needs.push(topic(PUB, named)?);
    }
    if let Ok((handle, _)) = handles::read_deferred(handle) {
        needs.extend(topic_of(server, PUB, handle.partition.topic)?);
    }
    Ok(needs)
}

macro_rules! guarded {
    ($($request:ident: |$self:ident, $server:ident| $needs:expr;)*) => {
        #[cfg(test)]
        const GUARDED: &[&str] = &[$(stringify!($request)),*];
        $(
        impl RequiredActions for $request {
            fn needs(&self, $server: &ServerState) -> ActionsResult {
                let $self = self;
                $needs
            }
        }
        )*
    };
}

guarded! {
    QueryRouteRequest: |request, _context| Ok(vec![topic(PUB_OR_SUB, request.topic.as_ref())?]);
    SendMessageRequest: |request, _context| sending(request);
    EndTransactionRequest: |request, server| sent(server, request.topic.as_ref(), &request.transaction_id);
    RecallMessageRequest: |request, server| sent(server, request.topic.as_ref(), &request.recall_handle);
    HeartbeatRequest: |request, _context| if_named(request.group.as_ref());
    NotifyClientTerminationRequest: |request, _context| if_named(request.group.as_ref());
    QueryAssignmentRequest: |request, _context| Ok(vec![group(request.group.as_ref())?, topic(SUB, request.topic.as_ref())?]);
    ReceiveMessageRequest: |request, _context| Ok(vec![group(request.group.as_ref())?, queue(request.message_queue.as_ref())?]);
    PullMessageRequest: |request, _context| Ok(vec![group(request.group.as_ref())?, queue(request.message_queue.as_ref())?]);
    GetOffsetRequest: |request, _context| Ok(vec![group(request.group.as_ref())?, queue(request.message_queue.as_ref())?]);
    UpdateOffsetRequest: |request, _context| Ok(vec![group(request.group.as_ref())?, queue(request.message_queue.as_ref())?]);
    QueryOffsetRequest: |request, _context| Ok(vec![queue(request.message_queue.as_ref())?]);
    SyncLiteSubscriptionRequest: |request, _context| Ok(vec![group(request.group.as_ref())?, topic(SUB, request.topic.as_ref())?]);
    AckMessageRequest: |request, server| {
        let receipts = request.entries.iter().map(|entry| entry.receipt_handle.as_str());
        consuming(server, request.group.as_ref(), request.topic.as_ref(), receipts)
    };
    ChangeInvisibleDurationRequest: |request, server| {
        let receipt = std::iter::once(request.receipt_handle.as_str());
        consuming(server, request.group.as_ref(), request.topic.as_ref(), receipt)
    };
    ForwardMessageToDeadLetterQueueRequest: |request, server| {
        let receipt = std::iter::once(request.receipt_handle.as_str());
        consuming(server, request.group.as_ref(), request.topic.as_ref(), receipt)
    };
    Settings: |settings, _context| match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => publishing.topics.iter().map(|named| topic(PUB, Some(named))).collect(),
        Some(PubSub::Subscription(subscription)) => {
            let groups = subscription.group.iter().map(|named| group(Some(named)));
            groups.chain(subscription.subscriptions.iter().map(|entry| topic(SUB, entry.topic.as_ref()))).collect()
        }
        None => Ok(Vec::new()),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_names_its_permissions() {
        let lines = include_str!("../../../proto/apache/rocketmq/v2/service.proto").lines();
        let requests: Vec<_> =
            lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split(['(', ')']).nth(1)).collect();
        assert!(requests.contains(&"SendMessageRequest"), "{requests:?}");
        for request in requests {
            // The node ignores a client's other commands.
            let request = if request == "stream TelemetryCommand" { "Settings" } else { request };
            assert!(GUARDED.contains(&request), "{request} names no permission");
        }
    }
}
