//! The controller: every operation that writes the catalog, and the reconciliation of broker groups with it.

pub(crate) mod access;
pub(crate) mod configs;
pub(crate) mod elections;
pub(crate) mod group_configs;
pub(crate) mod internal_topics;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod producer_ids;
pub(crate) mod quotas;
pub(crate) mod reconciler;
pub(crate) mod topic_defaults;
pub(crate) mod topics;

use std::sync::Arc;

use crate::metadata::cache::MetadataCache;
use crate::replica::manager::ReplicaManager;

/// The service that changes the catalog.
#[derive(Clone)]
pub struct Controller {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    /// Partitions of a topic that is created without a count.
    pub(crate) default_partitions: u32,
    pub(crate) producer_ids: Arc<producer_ids::ProducerIds>,
}
