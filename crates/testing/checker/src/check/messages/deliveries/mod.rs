//! Checkers for when a message may be delivered again.

pub mod after_ack;
pub mod attempts;
pub mod invisible;
