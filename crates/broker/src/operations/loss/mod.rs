//! Loss reports: what the end of a term may have cost, and the records that a node has saved.
//!
//! ```text
//!  a term ends without a seal ─▶ gap: possible ─▶ the leader asks the old voters ─▶ none, or discarded ─▶ export, replay
//! ```
//!
//! The reports of promotions are in the system group, of which every node has a replica.
//!
//! See "Loss reports" in `docs/design/replication.md`.

mod evidence;
pub(crate) mod inquiry;
pub(crate) mod records;
pub(crate) mod replay;
pub(crate) mod report;
pub(crate) mod witness;

use std::sync::Arc;
use std::time::Duration;

use duolog_state::command::{Command, LossCommand};
use duolog_state::rows::{Gap, Replay};
use duolog_state::{Response, reader};
use duolog_types::loss::{LossId, LossStatus};
use duolog_types::{BrokerGroupId, FeatureLevel, FlushPolicy, LogIndex, Term, TimestampMs, TopicId};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use self::report::LossReport;
use self::witness::{DiscardedPage, ReadDiscarded, Testify, Witness};
use crate::clock::deadline;
use crate::controller::Controller;
use crate::error::ItemResult;
use crate::partition::PartitionService;
use crate::partition::leader_query::{self, Leader, LeaderQuery, ask};
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};

/// How long a request waits for the leader of a broker group.
const LEADER_WAIT: Duration = Duration::from_secs(3);

/// The loss reports of the cluster. Any node serves them. The caller authorizes its client first.
pub struct LossService {
    pub(crate) controller: Controller,
    pub(crate) partitions: PartitionService,
}

/// The reports of all broker groups.
#[derive(Debug, Clone, Default)]
pub struct LossReports {
    /// Newest first. Their topics have no `partitions`.
    pub reports: Vec<LossReport>,
    /// The groups without a leader, which may have further losses. With the system group, others may be missing here.
    pub unknown: Vec<BrokerGroupId>,
}

impl LossService {
    /// Lists the reports.
    pub fn list(&self) -> BoxFuture<'_, LossReports> {
        Box::pin(async move {
            let PartitionService { replicas, metadata, .. } = &self.partitions;
            let mut listed = LossReports::default();
            if metadata.catch_up_catalog(deadline(LEADER_WAIT)).await.is_err() {
                listed.unknown.push(BrokerGroupId::SYSTEM);
            }
            match disk_read::cold(|| read_reports(&self.partitions, &replicas.system(), None)).await {
                Ok(reports) => listed.reports.extend(reports),
                Err(_) => listed.unknown = vec![BrokerGroupId::SYSTEM],
            }
            let groups: Vec<_> = replicas.cluster.topology().data_groups().collect();
            let calls: Vec<_> =
                groups.iter().map(|group| ask(replicas, *group, ReadReports(None), deadline(LEADER_WAIT))).collect();
            for (group, result) in groups.into_iter().zip(join_all(calls).await) {
                match result {
                    Ok(reports) => listed.reports.extend(reports),
                    Err(_) => listed.unknown.push(group),
                }
            }
            listed.reports.sort_by_key(|report| std::cmp::Reverse((report.until.unwrap_or(report.from), report.id)));
            listed
        })
    }

    /// A report with its partitions; `None` if there is none with this id.
    ///
    /// # Errors
    /// `LeaderNotAvailable`.
    pub fn describe(&self, id: LossId) -> BoxFuture<'_, ItemResult<Option<LossReport>>> {
        Box::pin(async move {
            let PartitionService { replicas, metadata, .. } = &self.partitions;
            if id.group.is_system() {
                metadata.catch_up_catalog(deadline(LEADER_WAIT)).await?;
                return Ok(disk_read::cold(|| read_reports(&self.partitions, &replicas.system(), Some(id.term)))
                    .await?
                    .pop());
            }
            let found = self.ask(id.group, ReadReports(Some(id.term))).await?.and_then(|mut found| found.pop());
            let Some(mut report) = found else { return Ok(None) };
            if report.status == LossStatus::Discarded && self.records_replays(id) {
                let query = ReadReplays(id.term, report.topics.iter().map(|topic| topic.id).collect());
                let all = ask(replicas, id.group, query, deadline(LEADER_WAIT)).await?;
                report.topics.iter_mut().zip(all).for_each(|(topic, replays)| topic.replays = Some(replays));
            }
            Ok(Some(report))
        })
    }

    /// Ends the alert of a report, which stays readable. Returns whether it exists.
    ///
    /// # Errors
    /// `LeaderNotAvailable`.
    pub fn dismiss(&self, id: LossId) -> BoxFuture<'_, ItemResult<bool>> {
        Box::pin(async move {
            if id.group.is_system() {
                return Ok(self.propose(id.group, LossCommand::Dismiss(id.term)).await? == Response::Ok);
            }
            Ok(self.ask(id.group, Dismiss(id.term)).await? == Some(true))
        })
    }

    /// Reads the saved batches of a report's topics in log order. `from` is 0, or the `next` of the previous page.
    ///
    /// # Errors
    /// The node with the batches does not respond. `InvalidRequest` if it no longer has them.
    pub fn read<'a>(&'a self, report: &'a LossReport, from: LogIndex) -> BoxFuture<'a, ItemResult<DiscardedPage>> {
        Box::pin(async move {
            let Some(replica) = report.saved_by else { return Ok(DiscardedPage::default()) };
            let saved = report.topics.iter().filter(|topic| topic.status == LossStatus::Discarded);
            let expected = saved.clone().map(|topic| topic.records + topic.deferred).sum();
            let topics = saved.map(|topic| topic.id).collect();
            let witness = Witness { id: report.id, last_index: report.last_index, replica, topics };
            self.partitions
                .replicas
                .cluster
                .calls()
                .call(replica.node(), ReadDiscarded { witness, expected, from })
                .await
        })
    }

    fn records_replays(&self, id: LossId) -> bool {
        self.partitions.replicas.cluster.feature_level(id.group) >= FeatureLevel::SIX
    }

    async fn propose(&self, group: BrokerGroupId, command: LossCommand) -> ItemResult<Response> {
        self.partitions.replicas.propose(group, &Command::Loss(command), FlushPolicy::Now, deadline(LEADER_WAIT)).await
    }

    /// `None` if there is no such data group.
    async fn ask<Q: LeaderQuery>(&self, group: BrokerGroupId, query: Q) -> ItemResult<Option<Q::Response>> {
        let PartitionService { replicas, metadata, .. } = &self.partitions;
        let exists = || replicas.cluster.topology().data_groups().any(|id| id == group);
        if !exists() {
            metadata.catch_up_catalog(deadline(LEADER_WAIT)).await?;
        }
        if exists() { ask(replicas, group, query, deadline(LEADER_WAIT)).await.map(Some) } else { Ok(None) }
    }
}

/// The status and the time of each report of a broker group that needs an operator.
pub(crate) fn open_losses(term: &LeaderTerm) -> Vec<(LossStatus, TimestampMs)> {
    if !term.replica.id().is_system() {
        return term.open_losses.lock().clone();
    }
    // No inquiry counts these, and they are few. An unreadable catalog has its own alert.
    let gaps = reader::gaps(&*term.replica.tables()).unwrap_or_default();
    open_among(&gaps)
}

fn open_among(gaps: &[Gap]) -> Vec<(LossStatus, TimestampMs)> {
    gaps.iter().filter(|gap| gap.is_open()).map(|gap| (gap.status(), gap.until.unwrap_or(gap.from))).collect()
}

pub(crate) fn register_calls(partitions: &Arc<PartitionService>) {
    leader_query::register::<ReadReports>(partitions);
    leader_query::register::<ReadReplays>(partitions);
    leader_query::register::<Dismiss>(partitions);
    partitions.replicas.cluster.calls().register::<Testify>(partitions);
    partitions.replicas.cluster.calls().register::<ReadDiscarded>(partitions);
}

/// The report of a term with its partitions, or all reports without them.
fn read_reports(service: &PartitionService, replica: &Replica, term: Option<Term>) -> ItemResult<Vec<LossReport>> {
    let tables = replica.tables();
    let describe = |gap| LossReport::new(service, replica.id(), gap);
    match term {
        Some(term) => reader::gap(&*tables, term)?.into_iter().map(describe).collect(),
        None => {
            reader::gaps(&*tables)?.into_iter().map(|gap| describe(gap).map(LossReport::without_partitions)).collect()
        }
    }
}

/// Returns [`read_reports`] of a data group.
#[derive(Clone, Serialize, Deserialize)]
struct ReadReports(Option<Term>);

impl LeaderQuery for ReadReports {
    const NAME: &'static str = "loss.read_reports";
    type Response = Vec<LossReport>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        inquiry::measure(&leader.term).await?;
        disk_read::cold(|| read_reports(leader.partitions, &leader.replica, self.0)).await
    }
}

/// Returns the replays of a term's saved records, for each of these topics.
#[derive(Clone, Serialize, Deserialize)]
struct ReadReplays(Term, Vec<TopicId>);

impl LeaderQuery for ReadReplays {
    const NAME: &'static str = "loss.read_replays";
    type Response = Vec<Vec<Replay>>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        disk_read::cold(|| {
            self.1.iter().map(|topic| Ok(reader::replays(&*leader.replica.tables(), self.0, *topic)?)).collect()
        })
        .await
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Dismiss(Term);

impl LeaderQuery for Dismiss {
    const NAME: &'static str = "loss.dismiss";
    type Response = bool;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<bool> {
        Ok(inquiry::propose(&leader.term, LossCommand::Dismiss(self.0)).await? == Response::Ok)
    }
}
