//! Reading and changing the topology, on any node.

use std::sync::Arc;
use std::time::Duration;

use duolog_raft::storage::snapshot::SnapshotSource;
use duolog_state::command::{CatalogCommand, Command, Response, SplitCommand};
use duolog_state::reader;
use duolog_state::rows::RecoveryRow;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FlushPolicy};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::control::Shared;

/// Timeout of a read and of a change. It spans an election.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Why the topology was not read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TopologyError {
    /// The change is invalid.
    #[error("{0}")]
    Rejected(String),
    /// The system group has no quorum, or this node lags. The change may still take effect.
    #[error("{0}")]
    Unavailable(String),
}

impl Shared {
    /// The topology as this node has applied it. It may be old or empty after a restart.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        self.system().cell.topology.borrow().clone()
    }

    /// The recovery that no operator has released yet, as this node has applied it.
    pub(crate) fn recovery(&self) -> Result<Option<RecoveryRow>, TopologyError> {
        let row = reader::recovery(self.system().cell.files().tables());
        row.map_err(|error| TopologyError::Unavailable(error.to_string()))
    }

    pub(crate) fn watch_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.system().cell.topology.subscribe()
    }

    /// The topology with every change that was committed before the call.
    pub(crate) async fn current_topology(&self) -> Result<Arc<Topology>, TopologyError> {
        let catch_up = async {
            loop {
                if let Some((term, last)) = self.leader_last(BrokerGroupId::SYSTEM).await {
                    // A later leader may have truncated that entry. Its own entries follow all committed ones.
                    let mut applied = self.system().applied();
                    let reached =
                        applied.wait_for(|mark| mark.is_some_and(|mark| mark.index >= last.0 || mark.term > term.0));
                    return reached.await.is_ok();
                }
                sleep(RETRY_INTERVAL).await;
            }
        };
        match timeout(TIMEOUT, catch_up).await {
            Ok(true) => Ok(self.topology()),
            Ok(false) | Err(_) => Err(TopologyError::Unavailable(format!(
                "the system group has no leader, or node {} lags behind it: check `duolog cluster health`",
                self.node_id()
            ))),
        }
    }

    /// Applies `change` to the current topology and commits the result, unless it is the same. `change` runs again after a
    /// conflict or a lost response, so it must be idempotent.
    pub(crate) async fn update_topology(
        &self,
        change: impl Fn(&mut Topology) -> Result<(), String> + Send + Sync,
    ) -> Result<(), TopologyError> {
        self.compare_and_set(&change).await
    }

    /// Not generic, so that it is compiled once.
    fn compare_and_set<'a>(
        &'a self,
        change: &'a (dyn Fn(&mut Topology) -> Result<(), String> + Sync),
    ) -> BoxFuture<'a, Result<(), TopologyError>> {
        Box::pin(async move {
            loop {
                let current = self.current_topology().await?;
                if current.version == 0 {
                    return Err(TopologyError::Unavailable("the cluster is still forming: retry".to_owned()));
                }
                let mut next = Topology::clone(&current);
                change(&mut next).map_err(TopologyError::Rejected)?;
                if next.splits.is_manual != current.splits.is_manual {
                    self.commit_change(CatalogCommand::Split(SplitCommand::SetManual(next.splits.is_manual))).await?;
                } else if next == *current
                    || self.put_topology(Topology { version: current.version + 1, ..next }).await?
                {
                    return Ok(());
                }
            }
        })
    }

    /// Commits a topology. Returns `false` if its version is not the next one.
    pub(crate) async fn put_topology(&self, topology: Topology) -> Result<bool, TopologyError> {
        self.commit_change(CatalogCommand::PutTopology(Box::new(topology))).await
    }

    /// Commits a command that changes the topology. Returns `false` after a version conflict.
    pub(crate) async fn commit_change(&self, command: CatalogCommand) -> Result<bool, TopologyError> {
        // The new level must not take effect if the version conflicts.
        let level = self.system().feature_level();
        let command = Command::Catalog(command).encode(level);
        let deadline = (Instant::now() + TIMEOUT).into_std();
        match self.propose(BrokerGroupId::SYSTEM, command, FlushPolicy::Now, deadline).await {
            Ok((_, response)) => match response.0 {
                Response::Invalid(reason) => Err(TopologyError::Rejected(reason)),
                other => Ok(!matches!(other, Response::VersionConflict { .. })),
            },
            Err(error) => Err(TopologyError::Unavailable(format!("failed to change the topology: {error}"))),
        }
    }
}
