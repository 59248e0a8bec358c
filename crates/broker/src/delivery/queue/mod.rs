//! What all kinds of consumption share: the start of a queue, and the proposals of its updates.

pub(crate) mod lost_start;
pub(crate) mod proposer;
pub(crate) mod start_position;
