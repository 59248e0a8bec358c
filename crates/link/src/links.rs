//! The handle that the tasks and the operations of a node's links share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::resources::{Client, PoolKind, Reservation};
use duolog_broker::{Broker, BrokerError, CallOptions, CallService, MirrorTerm, MirrorTopic};
use duolog_kafka_client::{ClientError, FetchLimits, Fetched, FetchedBatch, Position};
use duolog_net::Network;
use duolog_scheduler::RateLimiter;
use duolog_types::BrokerGroupId;
use duolog_types::link::Link;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use crate::error::LinkError;
use crate::progress::{GroupProgress, SyncReport};
use crate::source::Source;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// A fetch waits only for this much memory. It is within the allowance of a client, so others cannot starve the links.
const FETCH_BYTES_MIN: usize = 4 << 10;
/// The pool has room for at least this many fetches.
const FETCHES_MIN: usize = 16;

/// The links of a node; a clone is a handle. Its operations work on any node.
#[derive(Clone)]
pub struct Links {
    pub(crate) broker: Broker,
    pub(crate) network: Network,
    /// All links are one client of the memory pools.
    pub(crate) memory: Client,
    /// By the name of the link.
    pub(crate) locals: Arc<Mutex<BTreeMap<String, Arc<Local>>>>,
}

/// What this node holds for a link. It outlives changes of the link's settings.
#[derive(Default)]
pub(crate) struct Local {
    limiter: RateLimiter,
    pub(crate) copied_bytes: Counter,
    pub(crate) copied_records: Counter,
    /// The partitions of the data groups that this node leads.
    pub(crate) progress: Mutex<BTreeMap<BrokerGroupId, GroupProgress>>,
    /// Set while this node leads the system group.
    pub(crate) report: Mutex<Option<SyncReport>>,
}

/// The response to a fetch from a source.
pub(crate) struct FetchResponse {
    /// One result per position.
    pub(crate) results: Result<Vec<Result<Fetched, ClientError>>, ClientError>,
    /// It has the size of the batches, and must live as long as they do.
    pub(crate) memory: Reservation,
}

impl Links {
    /// A link in this node's catalog.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<Link>, LinkError> {
        let unknown =
            || LinkError::NotFound(format!("link {name:?} does not exist: `duolog link list` shows all links"));
        self.broker.mirrors().link(name).ok_or_else(unknown)
    }

    /// The mirrors of a link that are not fenced, by name.
    pub(crate) fn copied_topics(&self, link: &str) -> Vec<MirrorTopic> {
        self.broker.mirrors().topics(link).into_iter().filter(|topic| !topic.mirror.is_fenced).collect()
    }

    /// Waits until this node's catalog has every acknowledged change.
    pub(crate) async fn catch_up(&self) -> Result<(), LinkError> {
        Ok(self.broker.mirrors().catch_up(CATCH_UP_TIMEOUT).await?)
    }

    /// A client of a link's source, which connects on first use.
    pub(crate) fn connect(&self, link: Arc<Link>) -> Result<Source, LinkError> {
        Source::new(link, self.broker.settings().secrets_key.as_ref(), self.network.clone())
    }

    pub(crate) fn local(&self, link: &str) -> Arc<Local> {
        self.locals.lock().entry(link.to_owned()).or_default().clone()
    }

    /// Fetches from a node of a source, as much of `limits` as the pool of responses allows.
    ///
    /// An append reserves nothing in that pool, so the holder of a response never waits for it again.
    pub(crate) async fn fetch(
        &self,
        source: &Source,
        node: i32,
        positions: &[Position],
        limits: FetchLimits,
    ) -> FetchResponse {
        let mut memory = self.memory.reserve(PoolKind::Responses, FETCH_BYTES_MIN).await;
        memory.grow_to((limits.bytes_max as usize).min(self.memory.limit_bytes(PoolKind::Responses) / FETCHES_MIN));
        let limits = FetchLimits { bytes_max: memory.bytes() as i32, ..limits };
        let results = source.client.fetch_at(node, positions, limits).await;
        // The first batch may exceed the limit.
        let batches = results.iter().flatten().flatten().flat_map(|fetched| &fetched.batches);
        memory.resize(
            batches.map(|(FetchedBatch::Records(batch) | FetchedBatch::Skipped(batch))| batch.size_bytes()).sum(),
        );
        FetchResponse { results, memory }
    }

    /// Waits until the link's throttle on this node has paid for bytes that were fetched.
    pub(crate) async fn throttle(&self, link: &Link, bytes: usize) {
        if bytes > 0 {
            self.local(&link.name).limiter.wait(bytes as u64, || link.throttle_bytes_per_second).await;
        }
    }

    /// The term in which this node leads a broker group. It must not be kept.
    pub(crate) fn term(&self, group: BrokerGroupId) -> Result<MirrorTerm, LinkError> {
        let term = self.broker.mirrors().terms().into_iter().find(|term| term.group() == group);
        Ok(term.ok_or(BrokerError::LeaderNotAvailable)?)
    }
}

impl CallService for Links {
    const OPTIONS: CallOptions = CallOptions::idempotent(Duration::from_secs(3));
    type Error = LinkError;

    fn is_transient(error: &LinkError) -> bool {
        matches!(error, LinkError::Broker(error) if error.is_transient())
    }
}
