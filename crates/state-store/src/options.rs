//! RocksDB options.

use std::path::Path;

use duolog_state::{TableId, keys};
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, ColumnFamilyDescriptor, DB, DBCompressionType, Options};

use crate::StoreBudget;

/// Largest memtable of one table; the node's budget flushes earlier when several groups are busy.
const WRITE_BUFFER_BYTES: usize = 16 << 20;
/// The memtable allocation unit. The budget counts whole blocks: with RocksDB's default of 1 MiB, twelve tables of four
/// groups would use 48 MiB with one row each.
const ARENA_BLOCK_BYTES: usize = 64 << 10;
/// Writes stop while a table has this many unflushed memtables. With three, a memtable can fill up during a flush
/// without a stop.
pub(crate) const WRITE_BUFFERS_MAX: u8 = 3;
/// The Bloom filter of a producers' memtable.
const MEMTABLE_FILTER_BYTES: usize = 64 << 10;
/// The format of SST files. Snapshots carry them to older builds, so it must not follow the default of a newer RocksDB.
const FORMAT_VERSION: i32 = 7;

pub(crate) fn database(budget: &StoreBudget) -> Options {
    // RocksDB would preallocate megabytes for each small file, which a full disk lacks, and write the host name into it.
    // These options have no setters.
    let mut options = Options::default()
        .get_options_from_string("allow_fallocate=false;db_host_id=duolog")
        .expect("RocksDB knows the options");
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // Tables must become durable together, because no write-ahead log can reconcile them.
    options.set_atomic_flush(true);
    options.set_write_buffer_manager(&budget.write_buffers);
    options.set_max_background_jobs(budget.background_jobs);
    options.set_max_open_files(budget.open_files_max);
    options.set_bytes_per_sync(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(4 << 20);
    options.set_stats_dump_period_sec(0);
    options
}

pub(crate) fn tables(budget: &StoreBudget) -> Vec<ColumnFamilyDescriptor> {
    let descriptor = |table: TableId| {
        let mut options = table_options(budget, hint_bytes(table));
        if table == TableId::Producers {
            // A producer is read when it is not cached, and such a producer is rarely in the memtable.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_BYTES as f64 / WRITE_BUFFER_BYTES as f64);
        }
        if table == TableId::ConsumeQueue {
            compact_in_small_steps(&mut options);
        }
        ColumnFamilyDescriptor::new(table.name(), options)
    };
    // RocksDB always has "default"; it stays empty, but its memtable belongs to the budget too.
    let default = ColumnFamilyDescriptor::new("default", table_options(budget, None));
    std::iter::once(default).chain(TableId::ALL.into_iter().map(descriptor)).collect()
}

/// A flush has at most a few MiB, with rows in every active partition. RocksDB's defaults would merge each few flushes with a
/// base level of up to 256 MiB, or rewrite level 0 again and again to avoid that.
fn compact_in_small_steps(options: &mut Options) {
    options.set_max_bytes_for_level_base(16 << 20);
    options.set_level_zero_file_num_compaction_trigger(12);
    // A compaction can skip the small files that hold only old rows of one partition.
    options.set_target_file_size_base(2 << 20);
    options.set_target_file_size_multiplier(3);
    // Nearly every `get` finds its row, so the last level needs no filter.
    options.set_optimize_filters_for_hits(true);
}

/// [`tables`], and those that a newer build has created in `path`. RocksDB opens for writing only with all of them.
pub(crate) fn tables_in(path: &Path, budget: &StoreBudget) -> Vec<ColumnFamilyDescriptor> {
    let mut tables = tables(budget);
    // If the database exists, opening it reports the same error.
    for name in DB::list_cf(&Options::default(), path).unwrap_or_default() {
        if tables.iter().all(|known| known.name() != name) {
            tables.push(ColumnFamilyDescriptor::new(name, table_options(budget, None)));
        }
    }
    tables
}

/// The length of the key prefix for which a memtable remembers its last insert position, in the tables that every
/// batch or run writes. The next insert with that prefix starts there and does not search the whole skip list. A hint
/// takes about 250 bytes of the memtable.
fn hint_bytes(table: TableId) -> Option<usize> {
    match table {
        // The batches of a partition ascend. A hint per producer would be larger than its row.
        TableId::ConsumeQueue | TableId::Producers => Some(keys::PARTITION_BYTES),
        // The same keys are overwritten, so each whole key has a hint.
        TableId::Meta => Some(keys::PARTITION_BYTES + size_of::<u64>()),
        _ => None,
    }
}

fn table_options(budget: &StoreBudget, hint_bytes: Option<usize>) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_format_version(FORMAT_VERSION);
    blocks.set_block_cache(&budget.cache);
    // Index and filter blocks count against the budget as well.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // The whole index or filter of a large file exceeds a shard of the cache, so every read would load it again.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    // Whole-key filters serve `get` of producers, offsets and topics. There is no prefix extractor: the consume queue
    // is read by seeks in partitions that exist, which a prefix filter does not speed up.
    blocks.set_bloom_filter(10.0, false);
    let mut options = Options::default();
    if let Some(bytes) = hint_bytes {
        // This option has no setter. It comes first, because the returned options do not keep the cache handle.
        let hint = format!("memtable_insert_with_hint_prefix_extractor=capped:{bytes}");
        options = options.get_options_from_string(hint).expect("RocksDB knows the option");
    }
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(WRITE_BUFFERS_MAX.into());
    options.set_arena_block_size(ARENA_BLOCK_BYTES);
    options
}
