//! The memory limit of a node, and its division among the caches and pools.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use duolog_broker::resources::Limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::NodeConfig;

pub(super) const MIB: usize = 1 << 20;
const LIMIT_BYTES_MIN: usize = 256 * MIB;
/// The program, its threads and its open stores.
const BASE_BYTES: usize = 96 * MIB;
/// An estimate for a pop delivery of one message, with its entries in the indexes of its queue.
const DELIVERY_BYTES: usize = 300;

pub(super) static DEFAULT_LIMIT_BYTES: LazyLock<usize> = LazyLock::new(|| default_limit_bytes(Path::new("/")));

/// Memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Memory {
    /// The node's memory, in bytes: at least 256 MiB. It sizes all caches and pools. If unset, it is three quarters of the limit
    /// of the node's container or service, or else a quarter of the machine's memory. The page cache uses the rest.
    pub limit_bytes: Option<usize>,
    /// Total write buffer size of all state stores, in bytes. If unset, it follows the limit.
    pub write_buffer_bytes: Option<usize>,
    /// Total block cache size of all state stores, in bytes. If unset, it follows the limit.
    pub block_cache_bytes: Option<usize>,
    /// Recent log entries kept in memory for consumers and followers, in bytes. Each broker group has an equal share, which only
    /// its leader fills. If unset, it follows the limit.
    pub log_tail_bytes: Option<usize>,
}

/// The effective sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    pub limit_bytes: usize,
    pub write_buffer_bytes: usize,
    pub block_cache_bytes: usize,
    pub log_tail_bytes: usize,
    pub bucket_cache_bytes: usize,
    /// They exist only during a pass of compaction, and take from the unassigned fifth.
    pub key_maps_bytes: usize,
    /// The pairs of producer and partition that a broker group caches.
    pub cached_producers_max: usize,
    pub clients: Limits,
}

impl MemoryPlan {
    /// The pop deliveries that take a quarter of the limit. Like all state, they come on top of the caches and pools.
    #[must_use]
    pub fn deliveries_max(&self) -> usize {
        self.limit_bytes / 4 / DELIVERY_BYTES
    }

    fn total_bytes(&self) -> usize {
        let Limits { request_bytes, slow_request_bytes, long_poll_bytes, response_bytes, codec_bytes, .. } =
            self.clients;
        let pools = request_bytes + slow_request_bytes + long_poll_bytes + response_bytes + codec_bytes;
        let caches = [self.write_buffer_bytes, self.block_cache_bytes, self.log_tail_bytes, self.bucket_cache_bytes];
        caches.into_iter().fold(BASE_BYTES + pools, usize::saturating_add)
    }
}

impl NodeConfig {
    /// Divides the limit. A fifth stays for replication, connections and the allocator.
    #[must_use]
    pub fn memory_plan(&self) -> MemoryPlan {
        let limit_bytes = self.memory.limit_bytes.unwrap_or_else(|| *DEFAULT_LIMIT_BYTES);
        let percent = |share: usize| limit_bytes.saturating_sub(BASE_BYTES) / 100 * share;
        MemoryPlan {
            limit_bytes,
            // Larger write buffers prolong the recovery, and the page cache serves an older tail as well.
            write_buffer_bytes: self.memory.write_buffer_bytes.unwrap_or(percent(8).min(256 * MIB)),
            log_tail_bytes: self.memory.log_tail_bytes.unwrap_or(percent(12).min(1_024 * MIB)),
            block_cache_bytes: self.memory.block_cache_bytes.unwrap_or(percent(4)),
            bucket_cache_bytes: self.bucket.cache_bytes.unwrap_or(percent(12)),
            key_maps_bytes: percent(8).max(32 * MIB),
            // A pair takes about 400 bytes on the leader.
            cached_producers_max: (percent(1) / 2 / 400).clamp(32_768, 262_144),
            clients: Limits {
                // A broker group queues at most this much.
                request_bytes: percent(8).min(64 * MIB),
                slow_request_bytes: percent(4),
                long_poll_bytes: percent(6),
                response_bytes: percent(20),
                codec_bytes: percent(6),
                connections_per_address_max: self.broker.max_connections_per_ip as usize,
                connections_per_user_max: self.broker.max_connections_per_user as usize,
                request_log_threshold: Duration::from_millis(self.logging.slow_request_ms),
            },
        }
    }

    pub(super) fn check_memory(&self) -> Result<(), String> {
        let plan = self.memory_plan();
        let limit_bytes = plan.limit_bytes;
        let total_bytes = plan.total_bytes();
        if limit_bytes < LIMIT_BYTES_MIN {
            return Err(format!("memory.limit_bytes = {limit_bytes}: expected at least {LIMIT_BYTES_MIN} (256 MiB)"));
        }
        if total_bytes > limit_bytes {
            return Err(format!(
                "memory.limit_bytes = {limit_bytes}: the caches and pools need {total_bytes}. Raise it, or lower the sizes \
                 in [memory] and bucket.cache_bytes"
            ));
        }
        Ok(())
    }
}

/// Reads the memory of the machine and the limits of this process's cgroups, of either version, below `root`.
fn default_limit_bytes(root: &Path) -> usize {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let memory = read("proc/meminfo".as_ref());
    let cgroups = read("proc/self/cgroup".as_ref());
    let kib = memory
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<usize>().ok());
    let machine_bytes = kib.unwrap_or(0) << 10;
    let mut limits = Vec::new();
    for (controllers, cgroup) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        let (mount, files): (_, &[_]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        // The limit of a parent applies too.
        for dir in Path::new(cgroup).ancestors().map(|cgroup| Path::new(mount).join(cgroup)) {
            limits.extend(files.iter().filter_map(|file| read(&dir.join(file)).trim().parse::<usize>().ok()));
        }
    }
    let cgroup_bytes = limits.into_iter().min().filter(|bytes| *bytes < machine_bytes);
    cgroup_bytes.map_or(machine_bytes / 4, |bytes| bytes / 4 * 3).max(LIMIT_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load::parse;
    use crate::config::tests::GOOD;

    #[test]
    fn default_follows_the_cgroup_or_the_machine() {
        for (cgroup, file, limit, expected_mib) in [
            ("0::/", "memory.max", "max", 2_048),
            ("0::/", "memory.max", "1073741824", 768),
            ("0::/system.slice/duolog.service", "system.slice/memory.high", "1073741824", 768),
            ("0::/", "memory.max", "1000", 256),
            ("4:memory:/docker/1f", "memory/memory.limit_in_bytes", "1073741824", 768),
            ("4:memory:/", "memory/memory.limit_in_bytes", "9223372036854771712", 2_048),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = format!("sys/fs/cgroup/{file}");
            for (name, text) in
                [("proc/meminfo", "MemTotal:  8388608 kB"), ("proc/self/cgroup", cgroup), (&file, limit)]
            {
                let path = root.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, format!("{text}\n")).unwrap();
            }
            assert_eq!(default_limit_bytes(root.path()), expected_mib * MIB, "{cgroup} {file} {limit}");
        }
    }

    #[test]
    fn limit_may_come_from_the_environment() {
        let variables = [("DUOLOG_MEMORY_LIMIT_BYTES".to_owned(), "300000000".to_owned())];
        assert_eq!(parse(GOOD, &variables).unwrap().config.memory_plan().limit_bytes, 300_000_000);
    }

    #[test]
    fn sizes_must_fit_the_limit() {
        let check = |keys: &str| parse(&format!("{GOOD}[memory]\n{keys}"), &[]).map(drop);
        assert_eq!(check("limit_bytes = 268435456"), Ok(()));
        assert!(check("limit_bytes = 268435455").unwrap_err().contains("expected at least"));
        assert!(check("limit_bytes = 268435456\nlog_tail_bytes = 100000000").unwrap_err().contains("Raise it"));
    }
}
