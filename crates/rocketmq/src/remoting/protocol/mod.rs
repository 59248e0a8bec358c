//! The wire formats of the remoting protocol. Nothing here knows the broker's state.

pub(crate) mod client_errors;
pub(crate) mod codec;
pub(crate) mod codes;
pub(crate) mod command;
pub(crate) mod error;
pub(crate) mod fields;
pub(crate) mod json;
mod lenient;
pub(crate) mod message;
pub(crate) mod offset_id;
pub(crate) mod send_header;
pub(crate) mod version;
