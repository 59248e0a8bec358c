//! DeleteTopics (20), versions 1–6: by name, from version 6 on also by id (KIP-516).

use std::collections::BTreeMap;

use duolog_broker::BrokerError;
use duolog_broker::api::{ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};

use super::mutations;
use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{duration, topic_id, topic_name, uuid};
use crate::protocol::schema::{INT32, Kind, Schema, UUID, field};
use crate::request_context::RequestContext;
use crate::response_limits::dedup_by_key;
use crate::server_state::{Failure, ServerState};

impl Handler for DeleteTopicsRequest {
    const SUPPORTED: Versions = 1..=6;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Delete)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 4,
        fields: &[
            field("topics", Kind::Structs(&[field("name", Kind::String), field("topic_id", UUID)])).from(6),
            field("topic_names", Kind::Array(&Kind::String)).until(5),
            field("timeout_ms", INT32),
        ],
    };
    type Output = DeleteTopicsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let mut states: Vec<_> = if version >= 6 {
            request.topics
        } else {
            request.topic_names.into_iter().map(|name| DeleteTopicState::default().with_name(Some(name))).collect()
        };
        let mut times_named = BTreeMap::new();
        for state in &states {
            *times_named.entry(named_topic(state)).or_insert(0) += 1;
        }
        dedup_by_key(&mut states, |state| (state.name.clone(), state.topic_id));
        let mut named: Vec<(DeleteTopicState, Option<TopicRef>)> = states
            .into_iter()
            .map(|state| {
                let topic = named_topic(&state).filter(|_| times_named[&named_topic(&state)] == 1);
                (state, topic)
            })
            .collect();
        let denied = take_denied(&mut named, |(_, topic)| {
            topic.as_ref().map_or(Ok(()), |topic| authorize(&server, context, topic))
        });
        let topics: Vec<TopicRef> = named.iter().filter_map(|(_, topic)| topic.clone()).collect();
        let quota = mutations::quota(&server, context, 5);
        let deleted = if topics.is_empty() {
            Vec::new()
        } else {
            server.broker.controller().with_quota(quota).delete_topics(topics, duration(request.timeout_ms)).await
        };
        mutations::throttle(&server, context, quota, &deleted);
        let mut deleted = deleted.into_iter();

        let results = named.into_iter().map(|(state, topic)| {
            let response = DeletableTopicResult::default().with_name(state.name).with_topic_id(state.topic_id);
            match topic.map(|_| deleted.next()) {
                Some(Some(Ok(topic))) if version >= 6 => {
                    response.with_name(Some(topic_name(topic.name))).with_topic_id(uuid(topic.id))
                }
                Some(Some(Ok(_))) => response,
                // Clients of older versions do not know TOPIC_DELETION_DISABLED.
                Some(Some(Err(error @ BrokerError::TopicDeletionDisabled))) if version < 3 => {
                    failed(response, version, server.rejection(ResponseError::InvalidRequest, error.to_string()))
                }
                Some(Some(Err(error))) => failed(response, version, server.failure(&error)),
                Some(None) => {
                    let failure = server
                        .rejection(ResponseError::UnknownServerError, "the broker returned no result for the topic");
                    failed(response, version, failure)
                }
                None => {
                    let failure = server
                        .rejection(ResponseError::InvalidRequest, "name each topic once, either by name or by id");
                    failed(response, version, failure)
                }
            }
        });
        let mut results: Vec<_> = results.collect();
        for ((state, _), error) in denied {
            let name = state.name.or_else(|| {
                let name = server.broker.metadata().topic_name(topic_id(state.topic_id)).ok()?;
                server.is_visible(context, AclResourceType::Topic, &name).then(|| topic_name(name))
            });
            let response = DeletableTopicResult::default().with_name(name).with_topic_id(state.topic_id);
            results.push(failed(response, version, server.failure(&error)));
        }
        DeleteTopicsResponse::default().with_responses(results)
    }
}

/// DELETE on the topic or on the cluster suffices. A client that may only describe a topic learns that it is missing.
fn authorize(server: &ServerState, context: &RequestContext, topic: &TopicRef) -> ItemResult<()> {
    let any_topic = Action::on_cluster(AclOperation::Delete);
    let name = match topic {
        TopicRef::Name(name) => name.clone(),
        TopicRef::Id(id) => match server.broker.metadata().topic_name(*id) {
            Ok(name) => name,
            // This node may not know a new topic yet. The broker catches up before it deletes.
            Err(_) if server.is_allowed(context, any_topic)? => return server.authorize(context, any_topic),
            Err(error) => return Err(error),
        },
    };
    let permitted = server.authorize_or(context, Action::on_topic(AclOperation::Delete, &name), any_topic);
    if permitted.is_err() && server.is_visible(context, AclResourceType::Topic, &name) {
        server.broker.metadata().topic(topic)?;
    }
    permitted
}

/// Either a name or an id, not both.
fn named_topic(state: &DeleteTopicState) -> Option<TopicRef> {
    match (&state.name, state.topic_id.is_nil()) {
        (Some(name), true) => Some(TopicRef::Name(name.to_string())),
        (None, false) => Some(TopicRef::Id(topic_id(state.topic_id))),
        _ => None,
    }
}

fn failed(response: DeletableTopicResult, version: i16, Failure { code, message }: Failure) -> DeletableTopicResult {
    response.with_error_code(code).with_error_message(message.filter(|_| version >= 5))
}
