//! Clients that change topics, or test their cleanup.

pub mod compaction;
pub mod configs;
pub mod deletions;
pub mod retention;
pub mod short_lived;
