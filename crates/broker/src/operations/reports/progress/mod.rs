//! The progress of consumer groups: the one source of lags, alerts, resets and traces.
//!
//! ```text
//!  coordinator: commits, Kafka members ─┐
//!                                       ├─▶ basis::of_group ─▶ per partition, at its leader: backlog::read
//!  all nodes: RocketMQ consumers ───────┘
//! ```
//!
//! [`query`] does that for a request. [`series`] and [`unread`] do it for the partitions that this node leads.

pub(crate) mod backlog;
mod basis;
mod lag_time;
pub(crate) mod query;
pub(crate) mod series;
pub(crate) mod sources;
pub(crate) mod unread;
