//! The commands that write, read and find records.

pub(crate) mod bench;
pub(crate) mod consume;
pub(crate) mod message;
pub(crate) mod produce;
pub(crate) mod transaction;
