//! CreatePartitions (37), versions 0–3. Responds once the catalog and every hosting broker group have the new
//! partitions. KIP-195.

use std::collections::BTreeMap;

use duolog_broker::api::NewPartitions;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use kafka_protocol::protocol::StrBytes;

use super::mutations;
use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{duration, node_ids};
use crate::protocol::schema::{BOOL, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::dedup_by_key;
use crate::server_state::{Failure, ServerState};

impl Handler for CreatePartitionsRequest {
    const SUPPORTED: Versions = 0..=3;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Alter)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field("count", INT32),
                    field("assignments", Kind::Structs(&[field("broker_ids", Kind::Array(&INT32))])),
                ]),
            ),
            field("timeout_ms", INT32),
            field("validate_only", BOOL),
        ],
    };
    type Output = CreatePartitionsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let mut times_named: BTreeMap<StrBytes, usize> = BTreeMap::new();
        for topic in &request.topics {
            *times_named.entry(topic.name.0.clone()).or_default() += 1;
        }
        // A duplicate topic gets one result, as in Kafka.
        let mut names: Vec<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        dedup_by_key(&mut names, Clone::clone);
        let mut additions: Vec<NewPartitions> =
            request.topics.into_iter().filter(|topic| times_named[&topic.name.0] == 1).map(new_partitions).collect();
        let denied = take_denied(&mut additions, |new| {
            server.authorize(context, Action::on_topic(AclOperation::Alter, &new.topic))
        });
        let denied: BTreeMap<_, _> = denied.into_iter().map(|(new, error)| (new.topic, error)).collect();
        let quota = mutations::quota(&server, context, 3);
        let created = match additions.is_empty() {
            true => Vec::new(),
            false => {
                server
                    .broker
                    .controller()
                    .with_quota(quota)
                    .create_partitions(additions, duration(request.timeout_ms), request.validate_only)
                    .await
            }
        };
        mutations::throttle(&server, context, quota, &created);
        let mut created = created.into_iter();
        let results = names.into_iter().map(|name| {
            let rejection =
                if times_named[&name.0] > 1 {
                    let message = format!("topic {} is named more than once in the request", name.0);
                    Some(server.rejection(ResponseError::InvalidRequest, message))
                } else if let Some(error) = denied.get(name.as_str()) {
                    Some(server.failure(error))
                } else {
                    match created.next() {
                        Some(result) => result.err().map(|error| server.failure(&error)),
                        None => Some(server.rejection(
                            ResponseError::UnknownServerError,
                            "the broker returned no result for the topic",
                        )),
                    }
                };
            let Failure { code, message } = rejection.unwrap_or(Failure::NONE);
            CreatePartitionsTopicResult::default().with_name(name).with_error_code(code).with_error_message(message)
        });
        let results = results.collect();
        CreatePartitionsResponse::default().with_results(results)
    }
}

fn new_partitions(topic: CreatePartitionsTopic) -> NewPartitions {
    NewPartitions {
        topic: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.unwrap_or_default().into_iter().map(|list| node_ids(list.broker_ids)).collect(),
    }
}
