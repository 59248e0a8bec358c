//! The memory, threads and open files of a node's RocksDB instances.

use rocksdb::{Cache, WriteBufferManager};
use rustix::process::{Resource, getrlimit};

/// One per node: write buffers and block cache of all broker groups. Cloning shares it.
///
/// When the write buffers are full, RocksDB flushes the group that writes; writers are never stalled for it.
#[derive(Clone)]
pub struct StoreBudget {
    pub(crate) cache: Cache,
    pub(crate) write_buffers: WriteBufferManager,
    pub(crate) background_jobs: i32,
    pub(crate) open_files_max: i32,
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
            background_jobs: background_jobs(std::thread::available_parallelism().map_or(1, usize::from)),
            open_files_max: open_files_max(getrlimit(Resource::Nofile).current, block_cache_bytes),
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

/// The threads that all instances of the process share. RocksDB flushes with a quarter of them, and compacts with the rest.
fn background_jobs(cores: usize) -> i32 {
    (cores / 2).clamp(2, 32) as i32
}

/// The open table files of one instance. Each pins the top level of its index and filter in the block cache.
fn open_files_max(process_files_max: Option<u64>, block_cache_bytes: usize) -> i32 {
    let by_limit = process_files_max.unwrap_or(u64::MAX) / 128;
    by_limit.min(block_cache_bytes as u64 / (64 << 10)).clamp(256, 8_192) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_and_open_files_follow_the_machine() {
        assert_eq!([1, 8, 32, 256].map(background_jobs), [2, 4, 16, 32]);
        assert_eq!([Some(1_024), Some(524_288), None].map(|limit| open_files_max(limit, 1 << 30)), [256, 4_096, 8_192]);
        assert_eq!(open_files_max(None, 64 << 20), 1_024);
    }
}
