//! What a record means as a RocketMQ message: its properties, and the filters on them.

pub(crate) mod delay_levels;
pub(crate) mod filter;
pub mod properties;
