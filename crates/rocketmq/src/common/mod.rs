//! RocketMQ's rules for messages, handles and queues, independent of a connection.

pub(crate) mod convert;
pub(crate) mod describe;
pub(crate) mod digest;
pub(crate) mod error_codes;
pub(crate) mod filter;
pub(crate) mod names;
pub(crate) mod normalize;
pub(crate) mod pop;
pub(crate) mod quotas;
pub(crate) mod receipt_handle;
pub(crate) mod sending;
pub(crate) mod signature;
pub(crate) mod time;
pub(crate) mod transaction_checks;
pub(crate) mod validator;
