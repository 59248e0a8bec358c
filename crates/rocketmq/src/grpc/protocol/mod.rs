//! The messages, signatures and error codes of the gRPC protocol, independent of a connection.

pub(crate) mod convert;
pub(crate) mod digest;
pub(crate) mod error_codes;
pub(crate) mod normalize;
pub(crate) mod rejections;
pub(crate) mod signature;
pub(crate) mod time;
pub(crate) mod validator;
