//! Limits on the memory of requests and of unread responses.

pub(crate) mod request_budget;
pub(crate) mod request_limits;
pub(crate) mod response_budget;
