//! Clients that change topics, or test their cleanup.

pub mod cluster_link;
pub mod compaction;
pub mod configs;
pub mod deletions;
pub mod offsets_topic;
pub mod retention;
pub mod short_lived;
