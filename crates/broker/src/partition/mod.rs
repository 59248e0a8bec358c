//! The partition service: produce, fetch, pull, search, offset lookups, retention and compaction.

pub(crate) mod append;
pub(crate) mod batch_parts;
pub(crate) mod codecs;
pub(crate) mod compaction;
pub(crate) mod delete_records;
pub(crate) mod describe;
pub(crate) mod leader_query;
pub(crate) mod light_flags;
pub(crate) mod produce;
pub(crate) mod producer_expiry;
pub(crate) mod read;
pub(crate) mod retention;
pub(crate) mod sent_sequences;
pub(crate) mod steps;
pub(crate) mod validator;

use std::sync::Arc;

use duolog_record::group::GroupId;

use crate::error::ItemResult;
use crate::metadata::cache::MetadataCache;
use crate::monitoring::activity::{NodeCounters, Volume};
use crate::partition::codecs::Codecs;
use crate::partition::read::read_ahead::ReadAhead;
use crate::partition::read::reader::PartitionReader;
use crate::replica::manager::ReplicaManager;
use crate::replica::unconfirmed::Unconfirmed;
use crate::tiering::cache::TieredCache;

/// The service that writes and reads partitions.
#[derive(Clone)]
pub struct PartitionService {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) codecs: Arc<Codecs>,
    pub(crate) read_ahead: Arc<ReadAhead>,
    pub(crate) tiered_cache: Arc<TieredCache>,
}

impl PartitionService {
    /// Returns the result of a write, if it may still be acknowledged. No await may come between this call and the response:
    /// while the response is queued or the process is paused, a node without the records may become leader.
    ///
    /// # Errors
    /// `RequestTimedOut`: the records may or may not be kept.
    pub fn confirm<T>(&self, write: Unconfirmed<T>) -> ItemResult<T> {
        write.confirm(&self.replicas)
    }

    /// Counts one read of a partition. See [`NodeCounters::count_consumed`].
    pub(crate) fn count_consumed(
        &self,
        reader: &PartitionReader,
        group: Option<&GroupId>,
        volumes: impl IntoIterator<Item = Volume>,
    ) {
        self.counters.count_consumed(&reader.topic.counters, reader.replica.id(), group, volumes);
    }
}
