//! Cluster links: mirrors of another cluster's topics, with the same offsets. The source is Kafka or Duolog.
//!
//! - `copy`: the leader of each data group fetches the records of its partitions;
//! - `sync`: the leader of the system group copies topics, configs, group offsets and ACLs;
//! - `admin`: the operations of an administrator, on any node.
//!
//! Nothing is written to the source.
//!
//! See "Why" in `docs/design/links.md`.
#![warn(missing_docs)]

mod admin;
mod copy;
mod error;
mod links;
mod metrics;
mod problems;
mod progress;
mod source;
mod supervisor;
mod sync;

pub use error::LinkError;
pub use links::Links;
