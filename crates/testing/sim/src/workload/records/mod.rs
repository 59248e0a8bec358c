//! Kafka producers and readers of the topics of all modes.

pub mod consumers;
pub mod fetch_sessions;
pub mod producers;
pub mod replay;
pub mod single_attempts;
