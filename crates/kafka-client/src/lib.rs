//! A minimal asynchronous Kafka client for the commands that produce and consume.
//!
//! - `connection.rs`: one connection, correlation, versions;
//! - this file: nodes, routing, retries;
//! - `metadata.rs`, `configs.rs`, `offsets.rs`, `records.rs`, `groups.rs`: the requests, by resource.
//!
//! A [`Client`] starts from a bootstrap list and discovers the other nodes through Metadata. Partition requests go to
//! the leader, and consumer group requests to the coordinator. If that node has lost the role or is unreachable, the
//! client looks it up again until the operation times out.
//!
//! Deliberately absent: pipelining (one request per connection at a time), fetch sessions, older record formats.

mod address;
mod configs;
mod connection;
mod error;
mod groups;
mod metadata;
mod offsets;
mod records;
mod security;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;

pub use address::Address;
pub use connection::{Connection, is_kafka_port};
pub use error::ClientError;
pub use groups::{Joined, MemberState, OffsetToCommit};
pub use metadata::TopicInfo;
pub use offsets::OffsetSpec;
pub use records::FETCH_PARTITION_BYTES_MAX;
pub use records::{FetchFrom, FetchedBatch, FetchedPartition};
pub use security::{CleartextError, Login, Security, Stream};

const BACKOFF: Duration = Duration::from_millis(100);
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// After this connect timeout the client tries the other nodes first.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Kafka's `isolation.level`. The values are those of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum IsolationLevel {
    /// All records, including those of open and aborted transactions.
    #[default]
    ReadUncommitted = 0,
    /// The records before the first open transaction, except those of aborted transactions.
    ReadCommitted = 1,
}

/// A Kafka API and the versions of it that this client implements.
#[derive(Debug, Clone, Copy)]
struct Api {
    name: &'static str,
    version_min: i16,
    version_max_inclusive: i16,
}

const fn api(name: &'static str, version_min: i16, version_max_inclusive: i16) -> Api {
    Api { name, version_min, version_max_inclusive }
}

/// A client of one cluster. Requests may run concurrently.
#[derive(Debug)]
pub struct Client {
    bootstrap: Vec<Address>,
    security: Security,
    /// Timeout of one operation, including retries.
    timeout: Duration,
    isolation_level: IsolationLevel,
    nodes: Mutex<BTreeMap<i32, Address>>,
    connections: Mutex<BTreeMap<Address, Arc<Link>>>,
    /// Node ids of the leaders of partitions that were produced to, by topic and partition.
    leaders: Mutex<BTreeMap<(String, i32), i32>>,
    /// Node ids of the coordinators of consumer groups, by group.
    coordinators: Mutex<BTreeMap<String, i32>>,
}

/// Holds at most one connection. It is taken out while in use, so that a cancelled request closes it.
type Link = tokio::sync::Mutex<Option<Connection>>;

impl Client {
    /// Creates a client, which connects on first use.
    #[must_use]
    pub fn new(bootstrap: Vec<Address>, security: Security, timeout: Duration) -> Self {
        Self {
            bootstrap,
            security,
            timeout,
            isolation_level: IsolationLevel::default(),
            nodes: Mutex::default(),
            connections: Mutex::default(),
            leaders: Mutex::default(),
            coordinators: Mutex::default(),
        }
    }

    /// Sets the isolation level of fetches and offset lookups.
    #[must_use]
    pub fn with_isolation_level(self, isolation_level: IsolationLevel) -> Self {
        Self { isolation_level, ..self }
    }

    /// The timeout of an operation.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The timeout of one attempt. An unresponsive node must leave time to try another.
    fn attempt(&self) -> Duration {
        (self.timeout / 3).max(ATTEMPT_MIN).min(self.timeout)
    }

    /// Sends a request to an address. `request` builds it for the negotiated version.
    async fn call_at<R: Request>(
        &self,
        address: &Address,
        api: Api,
        limit: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let link = self.connections.lock().entry(address.clone()).or_default().clone();
        let mut link = link.lock().await;
        let is_new = link.is_none();
        let mut connection = match link.take() {
            Some(connection) => connection,
            None => Connection::open(address, &self.security, limit.min(CONNECT_LIMIT)).await?,
        };
        let version = match connection.version::<R>(api) {
            Ok(version) => version,
            Err(error) => {
                *link = Some(connection);
                return Err(error);
            }
        };
        let response = connection.exchange(api.name, version, &request(version), limit).await;
        if is_new && self.security.login.is_none() && matches!(response, Err(ClientError::Disconnected { .. })) {
            connection::check_no_login_is_required(address, &self.security, limit.min(CONNECT_LIMIT)).await?;
        }
        let response = response?;
        *link = Some(connection);
        Ok(response)
    }

    /// Sends a request to a node by id.
    async fn call_node<R: Request>(
        &self,
        node: i32,
        api: Api,
        limit: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let address = self.nodes.lock().get(&node).cloned();
        let address = address.ok_or_else(|| ClientError::NoLeader {
            what: format!("leader node {node} is unknown: the partition or group"),
        })?;
        self.call_at(&address, api, limit, request).await
    }

    /// Sends a request to the first reachable node, starting with the bootstrap list in order.
    async fn call_any<R: Request>(
        &self,
        api: Api,
        limit: Duration,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let mut candidates = self.bootstrap.clone();
        candidates.extend(self.nodes.lock().values().filter(|address| !self.bootstrap.contains(address)).cloned());
        let mut reported = None;
        for address in candidates {
            match self.call_at(&address, api, limit, &request).await {
                Err(error) if error.is_retriable() => reported = reported.or(Some(error)),
                other => return other,
            }
        }
        Err(reported.expect("the bootstrap list is not empty"))
    }

    /// Retries an operation on retriable errors until the timeout, then returns the last error.
    async fn with_retries<T>(&self, step: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
        retry(self.timeout, ClientError::is_retriable, step).await
    }
}

/// Retries an operation while a restarted node is still loading its topic metadata.
async fn once_known<T>(limit: Duration, step: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    retry(limit, |error| error.code() == Some(ResponseError::LeaderNotAvailable), step).await
}

async fn retry<T>(
    limit: Duration,
    is_transient: fn(&ClientError) -> bool,
    mut step: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let end = Instant::now() + limit;
    loop {
        match step().await {
            Err(error) if is_transient(&error) && Instant::now() + BACKOFF < end => tokio::time::sleep(BACKOFF).await,
            other => return other,
        }
    }
}

/// Converts an error code to a result.
fn check(what: impl FnOnce() -> String, code: i16, message: Option<&StrBytes>) -> Result<(), ClientError> {
    match ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(code) => Err(ClientError::rejected(what(), code, message.map(StrBytes::as_str))),
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
