//! Configuration of the Kafka front end.

use std::sync::Arc;

use duolog_security::login::Authenticator;
use duolog_types::limits;

/// Front-end settings. Other limits are constants next to their use.
#[derive(Debug, Clone)]
pub struct KafkaConfig {
    /// Largest request frame in bytes; a larger one closes the connection. Default 100 MiB (`socket.request.max.bytes`).
    pub frame_bytes_max: usize,
    /// In-flight requests per connection; reading pauses at the limit. Default 64.
    pub pending_responses_max: usize,
    /// Maximum open connections; further ones are closed immediately. Default 10,000.
    pub connections_max: usize,
    /// Maximum bytes of a fetch response, whatever the client requests. Default 55 MiB (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// Maximum cached fetch sessions (KIP-227). Default 1,000 (`max.incremental.fetch.session.cache.slots`).
    pub fetch_sessions_max: usize,
    /// Milliseconds after which a connection without requests or pending responses is closed. Default ten minutes
    /// (`connections.max.idle.ms`).
    pub idle_timeout_ms: u64,
    /// Milliseconds from a frame's first byte to its last, so that partial frames do not hold the budget. Default two
    /// minutes.
    pub frame_timeout_ms: u64,
    /// Milliseconds a client may stall a pending response before it is disconnected. Default one minute.
    pub write_timeout_ms: u64,
    /// Milliseconds that shutdown waits for pending responses. Default five seconds.
    pub shutdown_grace_ms: u64,
    /// Milliseconds that Metadata waits for auto-created topics. Default five seconds.
    pub auto_create_timeout_ms: i32,
    /// Checks the credentials of SASL logins.
    pub authenticator: Arc<Authenticator>,
    /// Milliseconds for the PROXY protocol header, TLS and the first SASL login together. Default ten seconds.
    pub login_timeout_ms: u64,
    /// Milliseconds after which a SASL client must authenticate again. Default 0, no limit (`connections.max.reauth.ms`).
    pub reauthentication_ms: u64,
}

impl Default for KafkaConfig {
    fn default() -> Self {
        Self {
            frame_bytes_max: limits::KAFKA_FRAME_BYTES_MAX,
            pending_responses_max: 64,
            connections_max: 10_000,
            fetch_bytes_max: 55 << 20,
            fetch_sessions_max: 1_000,
            idle_timeout_ms: 600_000,
            frame_timeout_ms: 120_000,
            write_timeout_ms: 60_000,
            shutdown_grace_ms: 5_000,
            auto_create_timeout_ms: 5_000,
            authenticator: Arc::default(),
            login_timeout_ms: 10_000,
            reauthentication_ms: 0,
        }
    }
}
