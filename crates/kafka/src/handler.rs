//! The trait that every Kafka API implements.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};

use crate::protocol::api::OrderingClass;
pub(crate) use crate::protocol::api::Permissions;
use crate::protocol::header::RequestHeader;
use crate::protocol::response::{self, CloseReason, Response};
use crate::protocol::schema::Schema;
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// A range of API versions.
pub(crate) type Versions = RangeInclusive<i16>;

/// One Kafka API, implemented on its request type. The API key is [`Request::KEY`].
pub(crate) trait Handler: Request + Send + 'static {
    /// The versions that are advertised and served.
    const SUPPORTED: Versions;
    /// The permissions that `handle` checks before it reads or changes anything.
    const PERMISSIONS: Permissions;
    /// The wire layout of the request, which is validated before decoding.
    const SCHEMA: &'static Schema;
    const ORDERING: OrderingClass = OrderingClass::Immediate;
    /// The response message, [`OrClose`] or [`Encoded`].
    type Output: IntoResponse;

    /// Serves a request. The code before the first suspension of an [`OrderingClass::Immediate`] API runs in request
    /// order.
    fn handle(
        server: ServerState,
        context: &mut RequestContext,
        request: Self,
    ) -> impl Future<Output = Self::Output> + Send;

    /// Responds to a supported version that kafka-protocol cannot decode. Returns `None` for the other versions.
    fn handle_undecodable(_: &ServerState, _: &RequestContext, _body: &Bytes) -> Result<Option<Response>, CloseReason> {
        Ok(None)
    }
}

/// The output of a handler.
pub(crate) trait IntoResponse {
    fn into_response(self, header: RequestHeader) -> Result<Response, CloseReason>;
}

impl<M: Encodable + HeaderVersion> IntoResponse for M {
    fn into_response(self, header: RequestHeader) -> Result<Response, CloseReason> {
        response::encode(header, header.version, &self)
    }
}

/// The output of a handler that responds with a message, or closes the connection.
pub(crate) struct OrClose<M>(pub(crate) Result<M, CloseReason>);

impl<M: Encodable + HeaderVersion> IntoResponse for OrClose<M> {
    fn into_response(self, header: RequestHeader) -> Result<Response, CloseReason> {
        self.0?.into_response(header)
    }
}

/// The output of a handler that encodes its own response, omits it, or closes the connection.
pub(crate) struct Encoded(pub(crate) Result<Response, CloseReason>);

impl IntoResponse for Encoded {
    fn into_response(self, _: RequestHeader) -> Result<Response, CloseReason> {
        self.0
    }
}
