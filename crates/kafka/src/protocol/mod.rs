//! The Kafka wire protocol: frames, headers, request schemas, responses and error codes.

pub(crate) mod acls;
pub(crate) mod api;
pub(crate) mod convert;
pub(crate) mod error_codes;
pub(crate) mod frame;
pub(crate) mod header;
pub(crate) mod output;
pub(crate) mod rejections;
pub(crate) mod response;
pub(crate) mod schema;
mod utf8;
