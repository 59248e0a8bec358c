//! The leader's side of forwarding. A forwarded request passes through the same service as a client's.

use bytes::Bytes;
use duolog_broker::resources::PoolKind;
use duolog_broker::{Call, CallError, CallOptions, CallResult, Traffic};
use prost::Message;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::forward::Forwarded;
use crate::grpc::server_state::ServerState;
use crate::grpc::service::Service;
use crate::metrics::Call as Rpc;
use crate::proto::Code;
use crate::proto::messaging_service_server::MessagingService;

impl Call for Forwarded {
    const NAME: &'static str = "grpc.forward";
    type Service = ServerState;
    /// The response, or the items of the response stream, in protobuf.
    type Response = Vec<Bytes>;

    fn options(&self) -> CallOptions {
        let is_poll = matches!(self.rpc, Rpc::ReceiveMessage | Rpc::PullMessage);
        CallOptions::at_most_once(self.timeout).with_traffic(if is_poll {
            Traffic::LongPolls
        } else {
            Traffic::Messages
        })
    }

    async fn serve(self, server: &ServerState) -> CallResult<Self> {
        if server.stop.is_cancelled() {
            return Err(CallError::NotSent(server.broker.node_id()).into());
        }
        let context = RequestContext::forwarded(self.origin, self.timeout, server.broker.resources());
        // It has waited at its sender. A wait here could deadlock two nodes.
        let _memory = context.client.count(PoolKind::Requests, self.request.len());
        let items = dispatch(Service::new(server.clone()), self.rpc, context, self.request).await;
        items.map_err(|status| RequestError::new(Code::InternalServerError, status.message()))
    }
}

async fn dispatch(service: Service, rpc: Rpc, context: RequestContext, request: Bytes) -> Result<Vec<Bytes>, Status> {
    Ok(match rpc {
        Rpc::SendMessage => encode(&service.send_message(decode(context, request)?).await?),
        Rpc::AckMessage => encode(&service.ack_message(decode(context, request)?).await?),
        Rpc::ChangeInvisibleDuration => encode(&service.change_invisible_duration(decode(context, request)?).await?),
        Rpc::ForwardMessageToDeadLetterQueue => {
            encode(&service.forward_message_to_dead_letter_queue(decode(context, request)?).await?)
        }
        Rpc::EndTransaction => encode(&service.end_transaction(decode(context, request)?).await?),
        Rpc::RecallMessage => encode(&service.recall_message(decode(context, request)?).await?),
        Rpc::GetOffset => encode(&service.get_offset(decode(context, request)?).await?),
        Rpc::UpdateOffset => encode(&service.update_offset(decode(context, request)?).await?),
        Rpc::QueryOffset => encode(&service.query_offset(decode(context, request)?).await?),
        Rpc::ReceiveMessage => encode_stream(service.receive_message(decode(context, request)?).await?).await?,
        Rpc::PullMessage => encode_stream(service.pull_message(decode(context, request)?).await?).await?,
        _ => return Err(Status::unimplemented(format!("{rpc:?} cannot be forwarded"))),
    })
}

fn decode<R: Message + Default>(context: RequestContext, request: Bytes) -> Result<Request<R>, Status> {
    let mut request = Request::new(R::decode(request).map_err(|error| Status::internal(error.to_string()))?);
    request.extensions_mut().insert(context);
    Ok(request)
}

fn encode(response: &Response<impl Message>) -> Vec<Bytes> {
    vec![response.get_ref().encode_to_vec().into()]
}

async fn encode_stream(
    response: Response<impl Stream<Item = Result<impl Message, Status>>>,
) -> Result<Vec<Bytes>, Status> {
    response.into_inner().map(|item| Ok(Bytes::from(item?.encode_to_vec()))).collect().await
}
