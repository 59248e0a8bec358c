//! Tiered storage. The leader uploads batches to the bucket, and every node reads them through its cache.

pub(crate) mod cache;
pub(crate) mod upload;
