//! The follower's side of appends and snapshots.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::unconstrained;
use tonic::Status;

use crate::group::RaftGroup;
use crate::group::error_text::unavailable;
use crate::storage::snapshot::{Arrived, Scratch, Snapshot, SnapshotHandle};
use crate::transport::codec::{self, proto};
use crate::types::type_config::{AppendRequest, AppendResult};

impl RaftGroup {
    /// Gives a leader's request to the Raft core before it returns, which preserves the order. The response follows the flush.
    ///
    /// # Errors
    /// The Raft core has stopped.
    pub fn append(&self, request: AppendRequest) -> BoxFuture<'_, Result<proto::AppendReply, Status>> {
        let appended = self.raft.append_entries(request);
        let mut response = appended.map(|result| Ok(self.append_reply(&result.map_err(unavailable)?))).boxed();
        // The first poll puts the request into the core's queue.
        match unconstrained(&mut response).now_or_never() {
            Some(done) => std::future::ready(done).boxed(),
            None => response,
        }
    }

    pub(in crate::group) fn append_reply(&self, result: &AppendResult) -> proto::AppendReply {
        proto::AppendReply {
            is_full: self.maintenance.cleaner.disk_monitor.is_full(),
            rejects_votes_ms: self.times.promise_ms(),
            ..codec::response_to_wire(result)
        }
    }

    /// Installs a received snapshot, unless it or its sender is outdated.
    ///
    /// # Errors
    /// The Raft core has stopped.
    pub async fn install_snapshot(&self, arrived: Arrived) -> Result<proto::SnapshotReply, Status> {
        let snapshot = Snapshot { meta: arrived.meta, snapshot: SnapshotHandle::Received(Scratch(arrived.dir)) };
        let response = self.raft.install_full_snapshot(arrived.vote, snapshot).await.map_err(unavailable)?;
        Ok(proto::SnapshotReply { vote: Some(codec::vote_to_wire(&response.vote)) })
    }
}
