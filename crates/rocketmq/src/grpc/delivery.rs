//! The ReceiveMessage response stream: a status, the messages and the delivery timestamp. Messages become visible again
//! if the client disconnects, times out or stops reading. With auto-renewal they would otherwise stay invisible for the
//! client's lifetime.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use prost::Message as _;
use tokio_stream::Stream;

use crate::grpc::api::change_invisible_duration;
use crate::grpc::limits::response_budget::UnreadItems;
use crate::grpc::protocol::time::{to_duration, to_timestamp};
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::receive_message_response::Content;
use crate::proto::{ChangeInvisibleDurationRequest, Message, ReceiveMessageResponse, Resource, Status};

/// The items not yet sent to the client.
pub(crate) struct Delivery {
    receiver: Arc<Receiver>,
    status: Option<Status>,
    messages: UnreadItems<Message>,
    /// Whether the delivery timestamp is still to be sent. The Python push consumer requires it.
    is_timestamp_pending: bool,
}

/// The recipient of the response.
struct Receiver {
    server: ServerState,
    context: RequestContext,
    group: Option<Resource>,
}

impl Delivery {
    pub(crate) fn new(
        server: ServerState,
        context: RequestContext,
        group: Option<Resource>,
        status: Status,
        messages: Vec<Message>,
    ) -> Self {
        let is_timestamp_pending = !messages.is_empty();
        let receiver = Arc::new(Receiver { server, context, group });
        let slow = receiver.clone();
        let responses = &receiver.server.responses;
        let counted = receiver.context.count_response(messages.iter().map(Message::encoded_len).sum());
        let messages = UnreadItems::new(responses, messages, move |left| {
            drop(counted);
            slow.release_message(left);
        });
        Self { receiver, status: Some(status), messages, is_timestamp_pending }
    }

    fn next(&mut self) -> Result<Option<Content>, tonic::Status> {
        if let Some(status) = self.status.take() {
            return Ok(Some(Content::Status(status)));
        }
        if let Some(message) = self.messages.next()? {
            return Ok(Some(Content::Message(message)));
        }
        let is_last = std::mem::take(&mut self.is_timestamp_pending);
        Ok(is_last.then(|| Content::DeliveryTimestamp(to_timestamp(self.receiver.server.broker.clock().now()))))
    }
}

impl Stream for Delivery {
    type Item = Result<ReceiveMessageResponse, tonic::Status>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let content = self.next().transpose();
        Poll::Ready(content.map(|content| content.map(|content| ReceiveMessageResponse { content: Some(content) })))
    }
}

// No field is pinned.
impl Unpin for Delivery {}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.receiver.release_message(self.messages.take());
    }
}

impl Receiver {
    /// Makes undelivered messages visible again, in the background.
    fn release_message(&self, left: Vec<Message>) {
        let runtime = tokio::runtime::Handle::try_current();
        let (false, Ok(runtime)) = (left.is_empty(), runtime) else { return };
        tracing::debug!(messages = left.len(), client_id = self.context.client_id, "releasing undelivered messages");
        runtime.spawn(release_message(self.server.clone(), self.context.as_release(), self.group.clone(), left));
    }
}

async fn release_message(
    server: ServerState,
    context: RequestContext,
    group: Option<Resource>,
    messages: Vec<Message>,
) {
    // Release in reverse order. If the client retries meanwhile, the messages that it still holds have no released
    // predecessor.
    for message in messages.into_iter().rev() {
        let system = message.system_properties.unwrap_or_default();
        let request = ChangeInvisibleDurationRequest {
            group: group.clone(),
            topic: message.topic,
            receipt_handle: system.receipt_handle.unwrap_or_default(),
            invisible_duration: Some(to_duration(0)),
            message_id: system.message_id,
            ..ChangeInvisibleDurationRequest::default()
        };
        if let Err(rejection) = change_invisible_duration::change(server.clone(), context.clone(), request).await {
            tracing::debug!(?rejection, "failed to release an undelivered message; it stays invisible");
        }
    }
}
