//! What a node tells about itself for `duolog debug bundle`: its host and its recent log.

pub mod host;
pub mod recent_log;
