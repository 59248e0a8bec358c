//! One file per API, each with one `impl Handler`.

mod admin;
pub(crate) mod api_versions;
mod assigned_group;
mod group;
mod log;
mod security;
mod share;
mod transaction;

/// Maximum long-poll time. It bounds how long a vanished client goes unnoticed; a live client fetches again.
const WAIT_MS_MAX: i32 = 60_000;

/// Kafka's ConfigResource.Type of a topic.
pub(crate) const RESOURCE_TOPIC: i8 = 2;
/// Of a node.
pub(crate) const RESOURCE_BROKER: i8 = 4;
/// Of a consumer group.
pub(crate) const RESOURCE_GROUP: i8 = 32;
