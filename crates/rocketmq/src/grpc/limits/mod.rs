//! Limits on the memory of requests and of unread responses, and client quotas.

pub(crate) mod quotas;
pub(crate) mod request_budget;
pub(crate) mod request_limits;
pub(crate) mod response_budget;
