//! Single Kafka requests, for what librdkafka does not expose.

use std::time::Duration;

use anyhow::{Result, anyhow};
use duolog_kafka_client::{Address, Connection};
use kafka_protocol::protocol::Request;
use tokio::runtime::{Builder, Runtime};

use super::Bootstrap;

/// A batch's length field counts the bytes after this position.
pub const LENGTH_END_BYTES: usize = 12;

/// A blocking connection to one node.
pub struct Link {
    pub(super) connection: Connection,
    runtime: Runtime,
    limit: Duration,
}

impl Link {
    /// Connects with the TLS settings and the login of `bootstrap`. `limit` applies to each request.
    pub fn open(bootstrap: &Bootstrap, address: &str, limit: Duration) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let address: Address = address.parse()?;
        let connection = runtime.block_on(Connection::open(&address, &bootstrap.security, limit))?;
        Ok(Self { connection, runtime, limit })
    }

    /// Connects to the first node that responds.
    pub fn open_any(bootstrap: &Bootstrap, limit: Duration) -> Result<Self> {
        let mut result = Err(anyhow!("the cluster has no Kafka address"));
        for address in bootstrap.addresses() {
            result = result.or_else(|_| Self::open(bootstrap, address, limit));
        }
        result
    }

    /// Sends a request and reads its response. The link must not be used after an error.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        Ok(self.runtime.block_on(self.connection.exchange("request", version, request, self.limit))?)
    }
}
