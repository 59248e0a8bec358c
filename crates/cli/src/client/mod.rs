//! A minimal asynchronous Kafka client for the commands.
//!
//! - `connection.rs`: one connection, correlation, versions;
//! - this file: nodes, routing, retries;
//! - `metadata.rs`, `topics.rs`, `offsets.rs`, `records.rs`, `groups.rs`: the requests, by resource.
//!
//! A [`Client`] starts from a bootstrap list and discovers the other nodes through Metadata. Partition requests go to
//! the leader, and consumer group requests to the coordinator. If that node has lost the role or is unreachable, the
//! client looks it up again until the operation times out.
//!
//! Deliberately absent: pipelining (one request per connection at a time), fetch sessions, older record formats.

mod acls;
mod configs;
mod connection;
mod error;
mod groups;
mod metadata;
mod offsets;
mod records;
mod topics;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;

use crate::security::Security;
use connection::Connection;

pub use configs::{ConfigChange, ConfigEntry, ConfigOrigin, Resource};
pub use error::ClientError;
pub use groups::{GroupMember, Joined, MemberAssignment, MemberState, OffsetToCommit};
pub use metadata::TopicInfo;
pub use offsets::OffsetSpec;
pub(crate) use records::FETCH_PARTITION_BYTES_MAX;
pub use records::{FetchFrom, FetchedBatch, FetchedPartition};

const BACKOFF: Duration = Duration::from_millis(100);
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// After this connect timeout the client tries the other nodes first.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Host and port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// Name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl FromStr for Address {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.rsplit_once(':').and_then(|(host, port)| {
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let port = port.parse().ok().filter(|port| *port > 0)?;
            // Reject address lists and URLs.
            let is_host = !host.is_empty() && !host.contains([',', '/', ' ']);
            is_host.then(|| Self { host: host.to_owned(), port })
        });
        parsed.ok_or_else(|| anyhow::anyhow!("{text:?}: expected HOST:PORT"))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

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
    connections: Mutex<BTreeMap<Address, Arc<Slot>>>,
    /// Node ids of the leaders of partitions that were produced to, by topic and partition.
    leaders: Mutex<BTreeMap<(String, i32), i32>>,
    /// Node ids of the coordinators of consumer groups, by group.
    coordinators: Mutex<BTreeMap<String, i32>>,
}

/// Holds at most one connection. It is taken out while in use, so that a cancelled request closes it.
type Slot = tokio::sync::Mutex<Option<Connection>>;

impl Client {
    /// Creates a client, which connects on first use.
    #[must_use]
    pub(crate) fn new(bootstrap: Vec<Address>, security: Security, timeout: Duration) -> Self {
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

    /// The timeout sent in requests. It is shorter than the operation's, so that the node's response still arrives.
    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis() * 3 / 4).unwrap_or(i32::MAX)
    }

    /// Sends a request to an address. `request` builds it for the negotiated version.
    async fn call_at<R: Request>(
        &self,
        address: &Address,
        api: Api,
        limit: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let slot = self.connections.lock().entry(address.clone()).or_default().clone();
        let mut slot = slot.lock().await;
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => Connection::open(address, &self.security, limit.min(CONNECT_LIMIT)).await?,
        };
        let version = match connection.version::<R>(api) {
            Ok(version) => version,
            Err(error) => {
                *slot = Some(connection);
                return Err(error);
            }
        };
        let response = connection.exchange(api.name, version, &request(version), limit).await?;
        *slot = Some(connection);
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
        self.change_any(api, limit, request).await.map(|(response, _)| response)
    }

    /// Like `call_any`. Also returns whether an earlier node, whose response was lost, may have applied the change.
    async fn change_any<R: Request>(
        &self,
        api: Api,
        limit: Duration,
        request: impl Fn(i16) -> R,
    ) -> Result<(R::Response, bool), ClientError> {
        let mut candidates = self.bootstrap.clone();
        candidates.extend(self.nodes.lock().values().filter(|address| !self.bootstrap.contains(address)).cloned());
        let (mut reported, mut may_be_made) = (None, false);
        for address in candidates {
            match self.call_at(&address, api, limit, &request).await {
                Ok(response) => return Ok((response, may_be_made)),
                Err(error) if error.is_retriable() => {
                    // Prefer to report the first error that leaves the outcome unknown.
                    let is_open = !matches!(error, ClientError::Connect { .. });
                    if reported.is_none() || is_open && !may_be_made {
                        reported = Some(error);
                    }
                    may_be_made |= is_open;
                }
                Err(error) => return Err(error),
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
