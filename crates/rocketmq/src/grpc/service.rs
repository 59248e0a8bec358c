//! The gRPC service: records metrics, authenticates and authorizes requests, and dispatches them to `api`.

use std::future::Future;
use std::pin::Pin;
use std::time::Instant;

use tokio_stream::{Stream, iter};
use tonic::{Request, Response, Status, Streaming, async_trait};

use crate::grpc::api;
use crate::grpc::auth::access::{RequiredActions, authorize_request, reauthorize_request};
use crate::grpc::delivery::Delivery;
use crate::grpc::limits::response_budget::UnreadItems;
use crate::grpc::protocol::error_codes::{RequestError, ok};
use crate::grpc::protocol::rejections;
use crate::grpc::quotas;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::grpc::status::UnaryResponse;
use crate::metrics::Call;
use crate::proto::messaging_service_server::MessagingService;
use crate::proto::*;

type Items<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The service on one broker.
pub(crate) struct Service {
    server: ServerState,
}

impl Service {
    pub(crate) fn new(server: ServerState) -> Self {
        Self { server }
    }

    /// Handles a unary request. Errors go in the response status, because clients treat gRPC errors as a broken
    /// connection.
    async fn unary<R, A, F>(
        &self,
        call: Call,
        request: Request<R>,
        handle: impl FnOnce(ServerState, RequestContext, R) -> F,
    ) -> Result<Response<A>, Status>
    where
        R: RequiredActions,
        A: UnaryResponse,
        F: Future<Output = Result<A, RequestError>>,
    {
        let started_at = tokio::time::Instant::now();
        self.server.metrics.count_request(call);
        let (context, request) = RequestContext::of_request(call, request);
        let client = context.client.clone();
        let (response, latency) = match authorize_request(&self.server, &context, &request) {
            Ok(()) => {
                client.trace(call.name(), started_at, Box::pin(handle(self.server.clone(), context, request))).await
            }
            Err(rejection) => (Err(rejection), started_at.elapsed()),
        };
        let mut response = response.unwrap_or_else(|rejection| A::rejected(&rejection));
        match response.status() {
            Some(status) => rejections::log(&client, call, status),
            None => response.set_status(ok()),
        }
        self.server.metrics.count_response(response.code());
        self.server.metrics.observe_latency(call, latency);
        Ok(Response::new(response))
    }
}

#[async_trait]
impl MessagingService for Service {
    async fn query_route(&self, request: Request<QueryRouteRequest>) -> Result<Response<QueryRouteResponse>, Status> {
        self.unary(Call::QueryRoute, request, api::query_route::handle).await
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Result<Response<HeartbeatResponse>, Status> {
        self.unary(Call::Heartbeat, request, api::heartbeat::handle).await
    }

    async fn send_message(
        &self,
        request: Request<SendMessageRequest>,
    ) -> Result<Response<SendMessageResponse>, Status> {
        self.unary(Call::SendMessage, request, api::send_message::handle).await
    }

    async fn query_assignment(
        &self,
        request: Request<QueryAssignmentRequest>,
    ) -> Result<Response<QueryAssignmentResponse>, Status> {
        self.unary(Call::QueryAssignment, request, api::query_assignment::handle).await
    }

    type ReceiveMessageStream = Items<ReceiveMessageResponse>;

    async fn receive_message(
        &self,
        request: Request<ReceiveMessageRequest>,
    ) -> Result<Response<Self::ReceiveMessageStream>, Status> {
        let started_at = Instant::now();
        let metrics = &self.server.metrics;
        metrics.count_request(Call::ReceiveMessage);
        let (context, request) = RequestContext::of_request(Call::ReceiveMessage, request);
        let original = request.clone();
        let received = match authorize_request(&self.server, &context, &request) {
            Ok(()) => {
                let poll = Box::pin(api::receive_message::handle(self.server.clone(), context.clone(), request));
                context
                    .client
                    .trace(Call::ReceiveMessage.name(), tokio::time::Instant::now(), poll)
                    .long_poll(true)
                    .await
                    .0
            }
            Err(rejection) => Err(rejection),
        };
        let received = match (received, reauthorize_request(&self.server, &context, &original, started_at)) {
            (Ok(messages), Err(rejection)) => {
                // Dropping the delivery releases the messages to other consumers.
                drop(Delivery::new(self.server.clone(), context.clone(), original.group.clone(), ok(), messages));
                Err(rejection)
            }
            (received, _) => received,
        };
        let (status, messages) = match received {
            Ok(messages) if messages.is_empty() => (api::receive_message::nothing(), messages),
            Ok(messages) => (ok(), messages),
            Err(rejection) => (rejection.status(), Vec::new()),
        };
        quotas::charge_poll(&self.server, &context, || messages.iter().map(prost::Message::encoded_len).sum());
        rejections::log(&context.client, Call::ReceiveMessage, &status);
        metrics.count_response(status.code());
        metrics.observe_latency(Call::ReceiveMessage, started_at.elapsed());
        let delivery = Delivery::new(self.server.clone(), context, original.group, status, messages);
        Ok(Response::new(Box::pin(delivery)))
    }

    async fn ack_message(&self, request: Request<AckMessageRequest>) -> Result<Response<AckMessageResponse>, Status> {
        self.unary(Call::AckMessage, request, api::ack_message::handle).await
    }

    async fn forward_message_to_dead_letter_queue(
        &self,
        request: Request<ForwardMessageToDeadLetterQueueRequest>,
    ) -> Result<Response<ForwardMessageToDeadLetterQueueResponse>, Status> {
        self.unary(Call::ForwardMessageToDeadLetterQueue, request, api::forward_to_dead_letter_queue::handle).await
    }

    type PullMessageStream = Items<PullMessageResponse>;

    async fn pull_message(
        &self,
        request: Request<PullMessageRequest>,
    ) -> Result<Response<Self::PullMessageStream>, Status> {
        let started_at = Instant::now();
        let metrics = &self.server.metrics;
        metrics.count_request(Call::PullMessage);
        let (context, request) = RequestContext::of_request(Call::PullMessage, request);
        let original = request.clone();
        let pulled = match authorize_request(&self.server, &context, &request) {
            Ok(()) => {
                let poll = Box::pin(api::pull_message::handle(self.server.clone(), context.clone(), request));
                context
                    .client
                    .trace(Call::PullMessage.name(), tokio::time::Instant::now(), poll)
                    .long_poll(true)
                    .await
                    .0
            }
            Err(rejection) => Err(rejection),
        };
        let pulled = pulled.and_then(|contents| {
            reauthorize_request(&self.server, &context, &original, started_at)?;
            Ok(contents)
        });
        if let Err(rejection) = &pulled {
            rejections::log(&context.client, Call::PullMessage, &rejection.status());
        }
        metrics.count_response(pulled.as_ref().map_or_else(RequestError::code, |_| Code::Ok));
        metrics.observe_latency(Call::PullMessage, started_at.elapsed());
        let contents =
            pulled.unwrap_or_else(|rejection| vec![pull_message_response::Content::Status(rejection.status())]);
        let bytes: usize = contents.iter().map(pull_message_response::Content::encoded_len).sum();
        quotas::charge_poll(&self.server, &context, || bytes);
        let counted = context.count_response(bytes);
        let unread = UnreadItems::new(&self.server.responses, contents, move |_| drop(counted));
        let contents = std::iter::from_fn(move || unread.next().transpose());
        let items = contents.map(|item| item.map(|content| PullMessageResponse { content: Some(content) }));
        Ok(Response::new(Box::pin(iter(items))))
    }

    async fn update_offset(
        &self,
        request: Request<UpdateOffsetRequest>,
    ) -> Result<Response<UpdateOffsetResponse>, Status> {
        self.unary(Call::UpdateOffset, request, api::update_offset::handle).await
    }

    async fn get_offset(&self, request: Request<GetOffsetRequest>) -> Result<Response<GetOffsetResponse>, Status> {
        self.unary(Call::GetOffset, request, api::get_offset::handle).await
    }

    async fn query_offset(
        &self,
        request: Request<QueryOffsetRequest>,
    ) -> Result<Response<QueryOffsetResponse>, Status> {
        self.unary(Call::QueryOffset, request, api::query_offset::handle).await
    }

    async fn end_transaction(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Result<Response<EndTransactionResponse>, Status> {
        self.unary(Call::EndTransaction, request, api::end_transaction::handle).await
    }

    type TelemetryStream = Items<TelemetryCommand>;

    async fn telemetry(
        &self,
        request: Request<Streaming<TelemetryCommand>>,
    ) -> Result<Response<Self::TelemetryStream>, Status> {
        self.server.metrics.count_request(Call::Telemetry);
        let (context, request) = RequestContext::of_request(Call::Telemetry, request);
        let responses = api::telemetry::handle(self.server.clone(), context, request);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn notify_client_termination(
        &self,
        request: Request<NotifyClientTerminationRequest>,
    ) -> Result<Response<NotifyClientTerminationResponse>, Status> {
        self.unary(Call::NotifyClientTermination, request, api::notify_client_termination::handle).await
    }

    async fn change_invisible_duration(
        &self,
        request: Request<ChangeInvisibleDurationRequest>,
    ) -> Result<Response<ChangeInvisibleDurationResponse>, Status> {
        let receipt_handle = request.get_ref().receipt_handle.clone();
        let mut response: Response<ChangeInvisibleDurationResponse> =
            self.unary(Call::ChangeInvisibleDuration, request, api::change_invisible_duration::handle).await?;
        // Clients adopt the receipt handle of every response, so an error must return the old one.
        if response.get_ref().receipt_handle.is_empty() {
            response.get_mut().receipt_handle = receipt_handle;
        }
        Ok(response)
    }

    async fn recall_message(
        &self,
        request: Request<RecallMessageRequest>,
    ) -> Result<Response<RecallMessageResponse>, Status> {
        self.unary(Call::RecallMessage, request, api::recall_message::handle).await
    }

    async fn sync_lite_subscription(
        &self,
        request: Request<SyncLiteSubscriptionRequest>,
    ) -> Result<Response<SyncLiteSubscriptionResponse>, Status> {
        self.unary(Call::SyncLiteSubscription, request, api::sync_lite_subscription::handle).await
    }
}
