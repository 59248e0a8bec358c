//! Reads of a broker group's state from any node. They run at its leader, because the caller may have no replica.
//!
//! A query costs a call between nodes. So it covers all items of a request, and the callers on hot paths cache its result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_node::Backoff;
use duolog_types::{BrokerGroupId, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::cache::MetadataCache;
use crate::partition::PartitionService;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::{PARK_MAX, Replica};

/// Longer than the deadline of any caller.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// A read of the applied state of a broker group.
pub(crate) trait LeaderQuery: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// See [`Call::NAME`].
    const NAME: &'static str;
    type Response: Serialize + DeserializeOwned + Send + 'static;

    fn read(self, leader: &Leader<'_>) -> impl Future<Output = ItemResult<Self::Response>> + Send;
}

/// A replica that leads under a valid lease. It has applied all earlier terms, and every command that it has acknowledged.
pub(crate) struct Leader<'a> {
    pub(crate) partitions: &'a PartitionService,
    pub(crate) replica: Arc<Replica>,
    pub(crate) term: Arc<LeaderTerm>,
}

impl Leader<'_> {
    /// Waits until the current log is applied. Batches are acknowledged and visible before that.
    pub(crate) async fn apply_log(&self) -> ItemResult<()> {
        let term = self.partitions.replicas.catch_up(&self.replica, Instant::now() + ATTEMPT_TIMEOUT).await;
        let is_same_term = term == Some(self.term.number) && self.replica.leadership().term == self.term.number;
        if is_same_term { Ok(()) } else { Err(self.replica.not_leader()) }
    }
}

/// Makes this node serve a query.
pub(crate) fn register<Q: LeaderQuery>(service: &Arc<PartitionService>) {
    service.replicas.cluster.calls().register::<AtLeader<Q>>(service);
}

/// Runs a query at the leader of a broker group.
///
/// # Errors
/// `LeaderNotAvailable` if no leader has responded by the deadline; the errors of the query.
pub(crate) fn ask<Q: LeaderQuery>(
    replicas: &ReplicaManager,
    group: BrokerGroupId,
    query: Q,
    deadline: Instant,
) -> BoxFuture<'_, ItemResult<Q::Response>> {
    Box::pin(async move {
        let mut backoff = Backoff::until(deadline);
        loop {
            let attempt = replicas.cluster.calls().call_leader_once(group, AtLeader(group, query.clone()));
            match timeout_at(deadline, attempt).await {
                Ok(Err(error)) if error.is_transient() => {}
                Ok(result) => return result,
                Err(_) => {}
            }
            if !backoff.wait().await {
                return Err(BrokerError::LeaderNotAvailable);
            }
        }
    })
}

/// Each response, with the indexes of the partitions that it covers.
type Responses<T> = Vec<(Vec<usize>, ItemResult<T>)>;

/// Runs a query at each broker group that hosts some of the partitions. `query` gets their indexes. If a split moves a
/// partition meanwhile, all queries start again.
pub(crate) fn ask_hosts<'a, Q: LeaderQuery>(
    replicas: &'a ReplicaManager,
    metadata: &'a MetadataCache,
    partitions: &'a [TopicPartition],
    query: &'a (dyn Fn(&[usize]) -> Q + Sync),
    deadline: Instant,
) -> BoxFuture<'a, Responses<Q::Response>> {
    Box::pin(async move {
        loop {
            let mut by_host = BTreeMap::<BrokerGroupId, Vec<usize>>::new();
            let mut results = Vec::new();
            let mut hosts = Vec::new();
            for (at, &partition) in partitions.iter().enumerate() {
                match metadata.host_of(partition) {
                    Ok(host) => {
                        by_host.entry(host).or_default().push(at);
                        hosts.push((partition, host));
                    }
                    Err(error) => results.push((vec![at], Err(error))),
                }
            }
            let calls: Vec<_> =
                by_host.iter().map(|(host, indexes)| ask(replicas, *host, query(indexes), deadline)).collect();
            let responses = tokio::select! {
                biased;
                responses = join_all(calls) => responses,
                () = metadata.wait_for_move(&hosts) => continue,
            };
            results.extend(by_host.into_values().zip(responses));
            return results;
        }
    })
}

#[derive(Serialize, Deserialize)]
struct AtLeader<Q>(BrokerGroupId, Q);

impl<Q: LeaderQuery> Call for AtLeader<Q> {
    const NAME: &'static str = Q::NAME;
    type Service = PartitionService;
    type Response = Q::Response;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(ATTEMPT_TIMEOUT)
    }

    async fn serve(self, partitions: &PartitionService) -> CallResult<Self> {
        let replica = partitions.replicas.get(self.0)?;
        let term = replica.served_term(Instant::now() + PARK_MAX).await?;
        if !term.has_lease() {
            return Err(replica.not_leader());
        }
        let leader = Leader { partitions, replica, term };
        let read: BoxFuture<'_, CallResult<Self>> = Box::pin(self.1.read(&leader));
        read.await
    }
}
