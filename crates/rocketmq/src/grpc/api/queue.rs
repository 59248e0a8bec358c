//! Queue lookup for pull consumer requests.

use duolog_broker::api::{TopicRef, TopicView};
use duolog_types::TopicPartition;

use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::routing::route::partition_view;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, MessageQueue};

/// A queue that exists.
pub(super) struct Queue {
    pub(super) topic: TopicView,
    pub(super) id: i32,
    pub(super) partition: TopicPartition,
}

impl Queue {
    pub(super) fn find(server: &ServerState, queue: Option<&MessageQueue>) -> Result<Self, RequestError> {
        let queue = queue.ok_or_else(|| RequestError::new(Code::BadRequest, "the request has no message queue"))?;
        let topic = server.broker.metadata().topic(&TopicRef::Name(names::topic(queue.topic.as_ref())?))?;
        let number = u32::try_from(queue.id)
            .map_err(|_| RequestError::new(Code::BadRequest, format!("queue {}: expected 0 or greater", queue.id)))?;
        partition_view(&topic, number)?;
        let partition = TopicPartition { topic: topic.id, partition: number };
        Ok(Self { id: queue.id, partition, topic })
    }
}
