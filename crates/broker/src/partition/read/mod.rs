//! The reads of a partition. [`reader`] is the part that all consumers share.

pub(crate) mod boundary;
pub(crate) mod fetch;
pub(crate) mod fetch_set;
mod joiner;
pub(crate) mod list_offsets;
pub(crate) mod memory;
pub(crate) mod pull;
pub(crate) mod read_ahead;
pub(crate) mod reader;
pub(crate) mod records;
pub(crate) mod search;
mod tiered_read;
pub(crate) mod unread;
