//! The status field that all unary responses share.

use crate::common::error_codes::Refusal;
use crate::proto::{self, Code, Status};

/// A response with a top-level status.
pub(crate) trait Answer: Default + Send + 'static {
    fn status(&self) -> Option<&Status>;

    fn set_status(&mut self, status: Status);

    /// Builds the response to a rejected request.
    fn refused(refusal: &Refusal) -> Self {
        let mut answer = Self::default();
        answer.set_status(refusal.status());
        answer
    }

    /// The status code; `Unspecified` if it is missing or unknown.
    fn code(&self) -> Code {
        self.status().and_then(|status| Code::try_from(status.code).ok()).unwrap_or(Code::Unspecified)
    }
}

macro_rules! impl_response {
    ($($name:ident),* $(,)?) => {$(
        impl Answer for proto::$name {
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
