//! Request and response codes. The names are those of `RequestCode` and `ResponseCode` in RocketMQ 5.5.0.

/// Requests that a broker sends to a client. `api` lists those of clients.
pub(crate) mod to_client {
    pub(crate) const CHECK_TRANSACTION_STATE: i32 = 39;
    pub(crate) const NOTIFY_CONSUMER_IDS_CHANGED: i32 = 40;
    pub(crate) const GET_CONSUMER_STATUS_FROM_CLIENT: i32 = 221;
    pub(crate) const GET_CONSUMER_RUNNING_INFO: i32 = 307;
    pub(crate) const CONSUME_MESSAGE_DIRECTLY: i32 = 309;
    pub(crate) const PUSH_REPLY_MESSAGE_TO_CLIENT: i32 = 326;
}

pub(crate) const SUCCESS: i32 = 0;
pub(crate) const SYSTEM_ERROR: i32 = 1;
pub(crate) const SYSTEM_BUSY: i32 = 2;
pub(crate) const REQUEST_CODE_NOT_SUPPORTED: i32 = 3;
pub(crate) const MESSAGE_ILLEGAL: i32 = 13;
pub(crate) const SERVICE_NOT_AVAILABLE: i32 = 14;
pub(crate) const NO_PERMISSION: i32 = 16;
pub(crate) const TOPIC_NOT_EXIST: i32 = 17;
pub(crate) const PULL_NOT_FOUND: i32 = 19;
pub(crate) const PULL_RETRY_IMMEDIATELY: i32 = 20;
pub(crate) const PULL_OFFSET_MOVED: i32 = 21;
pub(crate) const QUERY_NOT_FOUND: i32 = 22;
pub(crate) const SUBSCRIPTION_PARSE_FAILED: i32 = 23;
pub(crate) const SUBSCRIPTION_NOT_LATEST: i32 = 25;
pub(crate) const INVALID_PARAMETER: i32 = 29;
pub(crate) const CONSUMER_NOT_ONLINE: i32 = 206;
