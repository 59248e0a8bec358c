//! The leader's task that asks the witnesses of each gap, and logs the result.

use std::sync::Arc;
use std::time::Duration;

use duolog_raft::group::membership::decode_voters;
use duolog_state::command::LossCommand;
use duolog_state::rows::{Gap, GapCause};
use duolog_state::{Command, Response, reader};
use duolog_types::loss::{LossId, LossStatus};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::evidence::Witnesses;
use super::report::LossReport;
use super::witness::{Testify, Witness};
use crate::error::ItemResult;
use crate::partition::PartitionService;
use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;

/// The pause before each round. The clients that have waited for the election come first.
const INTERVAL: Duration = Duration::from_millis(500);
/// The topics of a report that get a log line.
const LOGGED_TOPICS_MAX: usize = 100;

/// Runs until every gap has all its testimonies. Only a new term adds a gap.
pub(crate) async fn run(service: PartitionService, term: Arc<LeaderTerm>) {
    let gaps = loop {
        match load(&term).await {
            Ok(gaps) => break gaps,
            Err(_) => sleep(INTERVAL).await,
        }
    };
    let unsettled = gaps.into_iter().filter(|gap| !gap.evidence.is_final && gap.status() != LossStatus::None);
    let inquiries: Vec<_> = unsettled.map(|gap| inquire(&service, &term, gap)).collect();
    join_all(inquiries).await;
}

async fn load(term: &LeaderTerm) -> ItemResult<Vec<Gap>> {
    count_open(term).await?;
    sleep(INTERVAL).await;
    measure(term).await?;
    count_open(term).await
}

/// Makes apply list the partitions of the pending gaps.
pub(super) async fn measure(term: &LeaderTerm) -> ItemResult<()> {
    if !reader::pending_gaps(&*term.replica.tables())?.is_empty() {
        propose(term, LossCommand::Measure(term.replica.clock().now())).await?;
    }
    Ok(())
}

pub(super) async fn propose(term: &LeaderTerm, command: LossCommand) -> ItemResult<Response> {
    let response = term.propose(&Command::Loss(command)).await.map_err(|_| term.replica.not_leader())?;
    count_open(term).await?;
    Ok(response)
}

/// Updates the metric, and returns all gaps.
async fn count_open(term: &LeaderTerm) -> ItemResult<Vec<Gap>> {
    let _counting = term.counting_losses.lock().await;
    let gaps = disk_read::cold(|| reader::gaps(&*term.replica.tables())).await?;
    *term.open_losses.lock() = super::open_among(&gaps);
    Ok(gaps)
}

async fn inquire(service: &PartitionService, term: &LeaderTerm, mut gap: Gap) {
    let GapCause::FailOver(leader) = gap.cause else { return log(service, term, &gap).await };
    let id = LossId { group: term.replica.id(), term: gap.term };
    let mut witnesses = Witnesses::new(leader, decode_voters(&gap.membership));
    let calls = service.replicas.cluster.calls();
    let mut logged = None;
    loop {
        let stored = gap.evidence.clone();
        let mut unheard = witnesses.unheard();
        let members = calls.members();
        unheard.retain(|replica| members.contains(&replica.node()));
        let is_last_round = unheard.is_empty() && service.replicas.system().group().has_caught_up();
        unheard.retain(|replica| service.metadata.is_alive(replica.node()));
        let witness =
            |replica| Witness { id, last_index: gap.last_index, replica, topics: gap.topics.keys().copied().collect() };
        let requests: Vec<_> =
            unheard.iter().map(|replica| calls.call(replica.node(), Testify(witness(*replica)))).collect();
        for (replica, response) in unheard.into_iter().zip(join_all(requests).await) {
            if let Ok(Some(testimony)) = response {
                witnesses.add(&mut gap.evidence, replica, testimony);
            }
        }
        let has_changed = gap.evidence != stored;
        while has_changed && propose(term, LossCommand::PutEvidence(gap.term, gap.evidence.clone())).await.is_err() {
            sleep(INTERVAL).await;
        }
        if (has_changed || logged.is_none()) && logged.replace(gap.status()) != logged {
            log(service, term, &gap).await;
        }
        if is_last_round || logged == Some(LossStatus::None) {
            return;
        }
        sleep(INTERVAL).await;
    }
}

async fn log(service: &PartitionService, term: &LeaderTerm, gap: &Gap) {
    let LossReport { id, status, topics, is_dismissed, .. } = loop {
        match disk_read::cold(|| LossReport::new(service, term.replica.id(), gap.clone())).await {
            Ok(report) => break report,
            Err(_) => sleep(INTERVAL).await,
        }
    };
    if status == LossStatus::None {
        tracing::info!(report = %id, "the fail-over lost no acknowledged record");
    }
    for topic in topics.iter().take(LOGGED_TOPICS_MAX) {
        let partitions = topic.partitions.len();
        if topic.status == LossStatus::Discarded {
            tracing::warn!(
                report = %id, topic = topic.name, durability = %topic.durability, partitions, records = topic.records + topic.deferred,
                "the fail-over lost records that a node has saved; see `duolog loss show {id}`"
            );
        } else if !is_dismissed {
            tracing::warn!(
                report = %id, topic = topic.name, durability = %topic.durability, partitions,
                "acknowledged records may be lost; see `duolog loss show {id}`"
            );
        }
    }
}
