//! The controller: every operation that writes the catalog, and the reconciliation of broker groups with it.

pub(crate) mod access;
pub(crate) mod configs;
pub(crate) mod elections;
pub(crate) mod group_configs;
pub(crate) mod internal_topics;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod producer_ids;
pub(crate) mod reconciler;
pub(crate) mod topics;
