//! Reads of a broker group's state from any node. They run at its leader, because the caller may have no replica.
//!
//! A query costs a call between nodes. So it covers all items of a request, and the callers on hot paths cache its result.

use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Backoff, Call, CallOptions, CallResult};
use duolog_types::BrokerGroupId;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::error::{BrokerError, ItemResult};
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
