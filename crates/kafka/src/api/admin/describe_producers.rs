//! DescribeProducers (61), version 0: a partition's idempotent and transactional producers. KIP-664.

use duolog_broker::api::{ProducerView, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use futures_util::future::join_all;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::each_partition_once;
use crate::server_state::{Failure, ServerState};

impl Handler for DescribeProducersRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Read)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[field(
            "topics",
            Kind::Structs(&[field("name", Kind::String), field("partition_indexes", Kind::Array(&INT32))]),
        )],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeProducersResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        each_partition_once(request.topics.iter_mut().map(|t| (&t.name, &mut t.partition_indexes)), |index| *index);
        let denied = take_denied(&mut request.topics, |topic| {
            server.authorize(context, Action::on_topic(AclOperation::Read, &topic.name))
        });
        let topics = request.topics.into_iter().map(|topic| {
            let name = topic.name;
            let partitions =
                join_all(topic.partition_indexes.into_iter().map(|p| describe(&server, name.to_string(), p)));
            async move { TopicResponse::default().with_name(name).with_partitions(partitions.await) }
        });
        let mut topics = join_all(topics).await;
        for (topic, error) in denied {
            let Failure { code, message } = server.failure(&error);
            let failed = PartitionResponse::default().with_error_code(code).with_error_message(message);
            let partitions = topic.partition_indexes.iter().map(|index| failed.clone().with_partition_index(*index));
            let partitions = partitions.collect();
            topics.push(TopicResponse::default().with_name(topic.name).with_partitions(partitions));
        }
        DescribeProducersResponse::default().with_topics(topics)
    }
}

async fn describe(server: &ServerState, topic: String, partition: i32) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(partition);
    match server.broker.partitions().producers(TopicRef::Name(topic), partition).await {
        Ok(producers) => {
            response.with_error_message(None).with_active_producers(producers.into_iter().map(state).collect())
        }
        Err(error) => {
            let Failure { code, message } = server.failure(&error);
            response.with_error_code(code).with_error_message(message)
        }
    }
}

fn state(producer: ProducerView) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.id.0))
        .with_producer_epoch(i32::from(producer.epoch.0))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp.0)
        .with_coordinator_epoch(producer.coordinator_epoch.map_or(-1, |epoch| epoch.0))
        .with_current_txn_start_offset(producer.transaction_start.map_or(-1, |offset| offset.0))
}
