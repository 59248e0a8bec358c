//! The memory budget shared by a node's RocksDB instances.

use rocksdb::{Cache, WriteBufferManager};

/// One per node: write buffers and block cache of all broker groups. Cloning shares it.
///
/// When the write buffers are full, RocksDB flushes the group that writes; writers are never stalled for it.
#[derive(Clone)]
pub struct StoreBudget {
    pub(crate) cache: Cache,
    pub(crate) write_buffers: WriteBufferManager,
}

impl StoreBudget {
    /// Default write buffer budget of a node, in bytes.
    pub const WRITE_BUFFER_BYTES: usize = 32 << 20;
    /// Default block cache size of a node, in bytes.
    pub const BLOCK_CACHE_BYTES: usize = 16 << 20;

    /// Creates an independent budget.
    #[must_use]
    pub fn new(write_buffer_bytes: usize, block_cache_bytes: usize) -> Self {
        Self {
            cache: Cache::new_lru_cache(block_cache_bytes),
            write_buffers: WriteBufferManager::new_write_buffer_manager(write_buffer_bytes, false),
        }
    }

    /// Bytes that write buffers hold now.
    #[must_use]
    pub fn write_buffer_usage_bytes(&self) -> usize {
        self.write_buffers.get_usage()
    }

    /// Whether the next write of any group may start a flush. RocksDB starts one above seven eighths of the budget.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.write_buffers.get_usage() >= self.write_buffers.get_buffer_size() / 4 * 3
    }
}

impl Default for StoreBudget {
    fn default() -> Self {
        Self::new(Self::WRITE_BUFFER_BYTES, Self::BLOCK_CACHE_BYTES)
    }
}
