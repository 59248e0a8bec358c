//! Configuration of the RocketMQ front end.

use std::time::Duration;

use duolog_net::Resolver;

/// Settings of signatures and permission checks. The listener decides whether a signature is required.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessConfig {
    /// Maximum difference between a signature's time and this node's clock, in milliseconds; 0 means no limit. Default
    /// 15 minutes.
    pub signature_age_ms_max: u64,
    /// Whether to accept a signature time that may be local time if it is current in any time zone. Default true.
    pub any_time_zone: bool,
    /// Milliseconds between permission checks of an open Telemetry stream. Default five seconds.
    pub stream_check_interval_ms: u64,
}

impl AccessConfig {
    pub(crate) fn stream_check_interval(&self) -> Duration {
        Duration::from_millis(self.stream_check_interval_ms.max(1))
    }
}

impl Default for AccessConfig {
    fn default() -> Self {
        Self { signature_age_ms_max: 15 * 60 * 1_000, any_time_zone: true, stream_check_interval_ms: 5_000 }
    }
}

/// Front-end settings. Other limits are constants next to their use.
#[derive(Debug, Clone)]
pub struct RocketmqConfig {
    /// This node's address, which messages name as their store host.
    pub own_address: String,
    /// Maximum open connections; further ones are closed immediately. Default 10,000.
    pub connections_max: usize,
    /// In-flight requests per connection; clients queue further ones. Default 2,048.
    pub streams_max: u32,
    /// Maximum request or response size in bytes. Default 16 MiB.
    pub message_bytes_max: usize,
    /// Milliseconds within which a connection must start HTTP/2, and then send a valid signature if its listener
    /// requires one. Default ten seconds.
    pub handshake_timeout_ms: u64,
    /// Milliseconds to retry a request while there is no leader, capped by the client's deadline. Default three
    /// seconds.
    pub retry_ms: u64,
    /// Milliseconds of inactivity after which a client expires. Default two minutes.
    pub client_expiration_ms: u64,
    /// Maximum registered clients. Default 100,000.
    pub clients_max: usize,
    /// Milliseconds that shutdown waits for pending responses. Default five seconds.
    pub shutdown_grace_ms: u64,
    /// Access control.
    pub access: AccessConfig,
    /// Milliseconds without data after which a request is aborted. A request must also be complete within 24 times this
    /// value, and waits at most half of it for memory. Default five seconds.
    pub request_stall_ms_max: u64,
}

impl Default for RocketmqConfig {
    fn default() -> Self {
        Self {
            own_address: String::new(),
            connections_max: 10_000,
            streams_max: 2_048,
            message_bytes_max: 16 << 20,
            handshake_timeout_ms: 10_000,
            retry_ms: 3_000,
            client_expiration_ms: 120_000,
            clients_max: 100_000,
            shutdown_grace_ms: 5_000,
            access: AccessConfig::default(),
            request_stall_ms_max: 5_000,
        }
    }
}

/// Settings of the remoting front end. Other limits are constants next to their use.
#[derive(Debug, Clone)]
pub struct RemotingConfig {
    /// The cluster's name in routes and in `mqadmin clusterList`.
    pub cluster_name: String,
    /// Maximum open connections of all ports; further ones are closed immediately. Default 10,000.
    pub connections_max: usize,
    /// Resolves the advertised host names for offset ids. Default: none, as on a simulated network.
    pub resolver: Option<Resolver>,
}

impl Default for RemotingConfig {
    fn default() -> Self {
        Self { cluster_name: String::new(), connections_max: 10_000, resolver: None }
    }
}
