//! State machines that run on the leader of a broker group. Each is pure: `on(event, now)` returns proposals, responses
//! and the next deadline. Durable state changes only by `replay` of a committed record.

pub mod compaction;
pub mod groups;
pub mod locks;
pub mod pattern;
pub mod pop;
pub mod sequencer;
