//! The status field that all unary responses share.

use crate::grpc::protocol::error_codes::RequestError;
use crate::proto::{self, Code, Status};

/// A response with a top-level status.
pub(crate) trait UnaryResponse: Default + Send + 'static {
    fn status(&self) -> Option<&Status>;

    fn set_status(&mut self, status: Status);

    /// Builds the response to a rejected request.
    fn rejected(rejection: &RequestError) -> Self {
        let mut response = Self::default();
        response.set_status(rejection.status());
        response
    }

    /// The status code; `Unspecified` if it is missing or unknown.
    fn code(&self) -> Code {
        self.status().and_then(|status| Code::try_from(status.code).ok()).unwrap_or(Code::Unspecified)
    }
}

macro_rules! impl_response {
    ($($name:ident),* $(,)?) => {$(
        impl UnaryResponse for proto::$name {
            fn status(&self) -> Option<&Status> {
                self.status.as_ref()
            }

            fn set_status(&mut self, status: Status) {
                self.status = Some(status);
            }
        }
    )*};
}

impl_response! {
    QueryRouteResponse,
    HeartbeatResponse,
    SendMessageResponse,
    QueryAssignmentResponse,
    AckMessageResponse,
    ForwardMessageToDeadLetterQueueResponse,
    UpdateOffsetResponse,
    GetOffsetResponse,
    QueryOffsetResponse,
    EndTransactionResponse,
    NotifyClientTerminationResponse,
    ChangeInvisibleDurationResponse,
    RecallMessageResponse,
    SyncLiteSubscriptionResponse,
}
