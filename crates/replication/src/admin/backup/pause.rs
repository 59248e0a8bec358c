//! A pause of the Kafka transaction coordinators (ADR 0031). Checkpoints that are taken during it agree on every
//! transaction: its coordinator knows all participants, and they have all records of a decided one.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_state::Response;
use duolog_state::command::{Command, TransactionCommand};
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, TimestampMs};
use futures_util::future::join_all;
use tokio::sync::oneshot;

use crate::cluster::Shared;

/// How long Kafka transactions stay paused if the node fails during its checkpoints.
pub(super) const PAUSE_LIMIT: Duration = Duration::from_secs(30);
/// Timeout for a command of the pause. It spans a leader election.
const PROPOSE_LIMIT: Duration = Duration::from_secs(10);

/// It also ends when it is dropped.
pub(super) struct Pause {
    coordinators: Coordinators,
    until: TimestampMs,
    ended: oneshot::Sender<()>,
}

#[derive(Clone)]
struct Coordinators {
    shared: Arc<Shared>,
    groups: Vec<BrokerGroupId>,
}

impl Pause {
    pub(super) fn new(shared: Arc<Shared>, groups: Vec<BrokerGroupId>) -> Self {
        let until = TimestampMs(shared.clock.now().0 + PAUSE_LIMIT.as_millis() as i64);
        let (coordinators, (ended, has_ended)) = (Coordinators { shared, groups }, oneshot::channel());
        let abandoned = coordinators.clone();
        coordinators.shared.tasks.spawn("transaction-pause", None, async move {
            if has_ended.await.is_err() {
                // If this fails, the pause expires.
                let _ = abandoned.propose(TransactionCommand::Resume { until }).await;
            }
        });
        Self { coordinators, until, ended }
    }

    /// Returns an index per group. It follows everything that was committed before the last coordinator paused.
    pub(super) async fn begin(&self) -> io::Result<Vec<LogIndex>> {
        let until = self.until;
        self.coordinators.propose(TransactionCommand::Pause { until }).await?;
        // One coordinator may have decided a transaction whose records follow another group's first command.
        Ok(self.coordinators.propose(TransactionCommand::Pause { until }).await?.0)
    }

    /// Fails if a coordinator has not been paused all the time.
    pub(super) async fn end(self) -> io::Result<()> {
        let (_, responses) = self.coordinators.propose(TransactionCommand::Resume { until: self.until }).await?;
        // The task is gone if the node stops.
        let _ = self.ended.send(());
        if responses.contains(&Response::Unchanged) { Err(Self::ended_early()) } else { Ok(()) }
    }

    pub(super) fn ended_early() -> io::Error {
        io::Error::other(format!(
            "the pause of Kafka transactions ended early: another backup started, the checkpoints took over {} s, or the nodes' clocks differ; retry",
            PAUSE_LIMIT.as_secs()
        ))
    }
}

impl Coordinators {
    /// Commits a command in all groups.
    async fn propose(&self, command: TransactionCommand) -> io::Result<(Vec<LogIndex>, Vec<Response>)> {
        let (body, deadline) = (
            Command::Transactions(command).encode(self.shared.system().feature_level()),
            Instant::now() + PROPOSE_LIMIT,
        );
        let body = &body;
        let propose = |group: BrokerGroupId| async move {
            let proposed = self.shared.propose(group, body.clone(), FlushPolicy::Now, deadline).await;
            proposed.map(|(index, response)| (index, response.0)).map_err(|error| {
                io::Error::other(format!(
                    "broker group {group}: {error}; retry, or use --with-uncommitted if the group cannot commit"
                ))
            })
        };
        join_all(self.groups.iter().copied().map(propose)).await.into_iter().collect()
    }
}
