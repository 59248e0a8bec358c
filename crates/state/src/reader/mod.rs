//! State reads for the broker, over any [`TableReader`]: the live tables, a snapshot, or the overlay of a run.
//!
//! They return only *applied* state. The sequencer and the log tail track entries that are appended but not yet
//! applied.

mod catalog;
mod check_back;
mod consumer_groups;
mod deferred;
mod epochs;
mod groups;
mod light;
mod links;
mod live;
mod locks;
mod loss;
mod partitions;
mod pop;
mod producers;
mod range;
mod split;
mod tiering;
mod times;
mod transactions;

pub use catalog::{
    acls, bucket_state, catalog_version, client_quotas, cluster, corrupt_objects, deleted_topic, deleted_topic_by_name,
    expiry, group_config, group_configs, has_acl, next_producer_id, recovery, topic_by_id, topic_by_name,
    topic_defaults, topics, topology, user, user_acls, users,
};
pub use check_back::{check_back_counts, expiring_ids, prepared_id};
pub(crate) use consumer_groups::subscription;
pub use consumer_groups::{consumer_group, consumer_groups, has_consumer_members, is_share_group};
pub use deferred::{
    Timer, deferred, deferred_in_entry, deferred_of_topic, for_each_deferred, reference_behind, references, timers,
    timers_from,
};
pub use epochs::{CurrentEpoch, EpochEnd, epoch_end_offset, epoch_of, leader_epochs};
pub(crate) use epochs::{first_above, last_epoch};
pub use groups::{
    committed_offset, committed_offsets, group, groups, groups_with_offsets, has_groups, has_members, has_offsets,
    stored_group,
};
pub use light::{
    has_light_message_queues, light_commits, light_message, light_messages, light_queue, light_queues,
    light_queues_of_group, lite_cursor, lite_cursor_count, lite_messages, lite_offset, sibling_light_queues,
};
pub use links::{followed_acls, hosted_mirror, links, mirror_row, promotions};
pub use live::{
    CorruptBatch, Cursors, DeletionVersion, Deletions, LiveBatch, LiveQuery, StoredBatch, deletions, live_batches,
    search_live,
};
pub use locks::{queue_lock, queue_locks};
pub use loss::{gap, gaps, pending_gaps, replays};
pub(crate) use partitions::batch_before;
pub use partitions::{
    Batch, PartitionState, batches_in, compaction, find_batch, hosted_topic, hosted_topics, is_short_lived, last_batch,
    log_end, log_start, oversize_end, partition_point, partition_row, partition_size_bytes, partition_state,
    scan_batches, tail,
};
pub use pop::{PopState, pop_cursor, pop_groups, pop_state, share_queues, share_state};
pub(crate) use producers::last_producer;
pub use producers::{producer, producers};
pub use range::verified_range;
pub use split::{last_split, moved_to};
pub use tiering::{
    TierSizes, bucket_epoch, find_run, find_run_by_time, first_run, last_run, local_retention_end, local_start,
    remote_end, run_partition_point, runs_from, tier_sizes, tiered_objects,
};
pub(crate) use times::last_time_row;
pub use times::{expired_end, find_batch_by_time, max_timestamp_batch, older_end};
pub use transactions::{
    aborted_transactions, all_open_transactions, has_pending_offsets, last_abort, offset_producer, offset_producers,
    open_transactions, pending_offsets, transaction, transactions,
};

use duolog_types::FeatureLevel;

use crate::codec::{self, Versioned};
use crate::rows::{Applied, MembershipRow, Rebuild, RebuildsRow};
use crate::run::OpenRun;
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys};

/// Rows read at a time where a scan has no limit of its own.
pub(crate) const PAGE_ROWS: usize = 256;

/// The last applied entry; `None` when nothing was applied.
///
/// # Errors
/// If the tables fail or a row cannot be decoded. This applies to every function of this module.
pub fn applied(tables: &dyn TableReader) -> Result<Option<Applied>, StateError> {
    get(tables, TableId::Meta, keys::APPLIED)
}

/// The last applied membership.
///
/// # Errors
/// See [`applied`].
pub fn membership(tables: &dyn TableReader) -> Result<Option<MembershipRow>, StateError> {
    get(tables, TableId::Meta, keys::MEMBERSHIP)
}

/// The rebuilds of the broker group, oldest first.
///
/// # Errors
/// See [`applied`].
pub fn rebuilds(tables: &dyn TableReader) -> Result<Vec<Rebuild>, StateError> {
    Ok(get::<RebuildsRow>(tables, TableId::Meta, keys::REBUILDS)?.map_or_else(Vec::new, |row| row.0))
}

/// The run of the sequencer that is open in the applied state.
///
/// # Errors
/// See [`applied`].
pub fn open_run(tables: &dyn TableReader) -> Result<Option<OpenRun>, StateError> {
    get(tables, TableId::Meta, keys::RUN)
}

/// The level by which the broker group applies its next entry.
///
/// # Errors
/// See [`applied`].
pub fn feature_level(tables: &dyn TableReader) -> Result<FeatureLevel, StateError> {
    if let Some(level) = get(tables, TableId::Meta, keys::FEATURE_LEVEL)? {
        return Ok(level);
    }
    // Only a raise writes that row. A group begins at level 1 or 5, and writes its position at its level.
    let position = tables.get(TableId::Meta, keys::APPLIED)?;
    let level = position.as_deref().and_then(codec::split).map(|(level, _)| level);
    Ok(level.filter(|level| level.is_legacy()).unwrap_or(FeatureLevel::FIRST))
}

/// A row, decoded.
pub(crate) fn get<V: Versioned>(tables: &dyn TableReader, table: TableId, key: &[u8]) -> Result<Option<V>, StateError> {
    tables.get(table, key)?.map(|value| codec::decode(&value)).transpose()
}

/// Calls `each` with every row of `from .. to_exclusive`, page by page.
pub(crate) fn for_each(
    tables: &dyn TableReader,
    table: TableId,
    from: Vec<u8>,
    to_exclusive: Option<&[u8]>,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let mut next = from;
    loop {
        let page = tables.scan(table, &next, to_exclusive, PAGE_ROWS)?;
        for (key, value) in &page {
            each(key, value)?;
        }
        match page.into_iter().nth(PAGE_ROWS - 1) {
            Some((mut last, _)) => {
                last.push(0);
                next = last;
            }
            None => return Ok(()),
        }
    }
}
