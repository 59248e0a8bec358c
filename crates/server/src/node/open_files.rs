//! Connection limits derived from the open file limit. They reserve file descriptors for the logs and RocksDB, so that
//! a connection flood cannot crash the node.

use std::fs::File;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_node::fitness::UnfitReason;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Upper bounds, regardless of the open file limit.
const KAFKA_CONNECTIONS_MAX: usize = 10_000;
const ROCKETMQ_CONNECTIONS_MAX: usize = 10_000;
const HTTP_CONNECTIONS_MAX: usize = 1_024;
/// A lower open file limit leaves the logs and RocksDB fewer than 512 files while all connections are in use.
const FILES_MIN: usize = 4_096;
/// What the log and RocksDB of a replica usually need. [`FILES_MIN`] covers the default of four replicas.
const FILES_PER_REPLICA: usize = 128;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Raises the soft open file limit to the hard limit. The soft limit is low only for programs that use `select`.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    // On failure the soft limit stays, and the connection limits follow it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

/// Makes this node unfit to lead while the process or the machine has no file descriptor left. Runs forever.
pub async fn monitor(broker: Broker) {
    loop {
        let fitness = broker.replication().fitness();
        match File::open("/dev/null") {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => fitness.set(
                UnfitReason::FileLimit,
                format!("it has no file descriptor for a new connection: {error}; raise its limit with `prlimit` and LimitNOFILE"),
            ),
            _ => fitness.clear(UnfitReason::FileLimit),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Maximum concurrent connections per listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub kafka: usize,
    /// For each of RocketMQ's protocols: gRPC and remoting.
    pub rocketmq: usize,
    pub http: usize,
}

impl ConnectionLimits {
    /// Splits the open file limit: half for Kafka, a quarter for RocketMQ and an eighth for HTTP. The enabled
    /// `rocketmq_protocols` get equal parts of the quarter.
    pub fn of_this_process(rocketmq_protocols: usize) -> Self {
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let files = files_max(&limits);
        let connections = Self::of(files.unwrap_or(usize::MAX), rocketmq_protocols);
        let Self { kafka: kafka_connections_max, rocketmq: rocketmq_connections_max, .. } = connections;
        match files {
            Some(open_files_max @ ..FILES_MIN) => tracing::warn!(
                open_files_max,
                kafka_connections_max,
                rocketmq_connections_max,
                "the open file limit is low; raise the hard limit to at least {FILES_MIN} with `ulimit -n` or LimitNOFILE"
            ),
            open_files_max => tracing::info!(
                open_files_max,
                kafka_connections_max,
                rocketmq_connections_max,
                "set the connection limits"
            ),
        }
        connections
    }

    /// Warns whenever this node gets more replicas than the connections leave files for. Runs until shutdown.
    pub async fn check_replicas(self, rocketmq_protocols: usize, broker: Broker) {
        let Some(open_files_max) = getrlimit(Resource::Nofile).current else { return };
        let connections = self.kafka + self.rocketmq * rocketmq_protocols + self.http;
        // A limit below the minimum has its own warning.
        let mut covered = (open_files_max as usize).saturating_sub(connections).max(FILES_MIN / 8) / FILES_PER_REPLICA;
        let mut changes = broker.replication().watch_topology();
        loop {
            let topology = changes.borrow_and_update().clone();
            let replicas =
                topology.groups.keys().filter_map(|group| topology.replica_on(*group, broker.node_id())).count();
            if replicas > covered {
                covered = replicas;
                let needed = 8 * FILES_PER_REPLICA * replicas;
                tracing::warn!(
                    open_files_max,
                    replicas,
                    "the open file limit is low for this many replicas; raise the hard limit to {needed} with `ulimit -n` or LimitNOFILE"
                );
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn of(files: usize, rocketmq_protocols: usize) -> Self {
        Self {
            kafka: (files / 2).clamp(1, KAFKA_CONNECTIONS_MAX),
            rocketmq: (files / 4 / rocketmq_protocols.max(1)).clamp(1, ROCKETMQ_CONNECTIONS_MAX),
            http: (files / 8).clamp(1, HTTP_CONNECTIONS_MAX),
        }
    }
}

/// Parses the soft limit from `/proc/self/limits`; `None` if unlimited.
fn files_max(limits: &str) -> Option<usize> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_gets_half_of_open_file_limit() {
        let limits =
            "Max processes  1  1  processes\nMax open files            1024                 524288     files\n";
        assert_eq!(files_max(limits), Some(1_024));
        assert_eq!(ConnectionLimits::of(1_024, 1), ConnectionLimits { kafka: 512, rocketmq: 256, http: 128 });
        assert_eq!(files_max("Max open files  unlimited unlimited files"), None);
        assert_eq!(
            ConnectionLimits::of(usize::MAX, 2),
            ConnectionLimits { kafka: 10_000, rocketmq: 10_000, http: 1_024 }
        );
    }

    #[test]
    fn rocketmq_protocols_share_a_quarter() {
        assert_eq!([0, 1, 2].map(|protocols| ConnectionLimits::of(1_024, protocols).rocketmq), [256, 256, 128]);
    }
}
