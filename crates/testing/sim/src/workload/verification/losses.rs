//! An operator who reads the loss reports and their records after the faults.

use std::collections::BTreeSet;

use duolog_broker::api::ItemResult;
use duolog_broker::api::loss::{GapCause, LossReport, TopicLoss};
use duolog_broker::{Broker, BrokerError};
use duolog_checker::history::losses::{ClusterTime, Losses, Report, ReportedPartition, ReportedTopic};
use duolog_checker::history::{Event, Value};
use duolog_record::RecordBatch;
use duolog_types::{LogIndex, TopicId};

use crate::cluster::kafka::records_of;
use crate::cluster::{SimCluster, value_of};
use crate::theme::Theme;
use crate::workload::extra::eventually;
use crate::workload::{Clients, wall_now};

/// Even with right wall clocks, nodes agree on the time only to within a round trip.
const CLOCK_MARGIN_MS: i64 = 500;

/// Adds the reports to the history.
pub async fn record(clients: &Clients) {
    match read(clients).await {
        Ok(reports) => clients.recorder.record(Event::Losses(Losses {
            reports,
            members: members(&clients.cluster),
            // The operator of the other themes changes the flush modes.
            has_fixed_modes: clients.theme == Theme::Power,
            faults_known_since_ms: clients.calm_since_ms.get(),
        })),
        Err(problem) => clients.report(problem),
    }
}

/// Returns the reports on the topics of the history, once their leaders have responded or the time is up.
pub async fn read(clients: &Clients) -> Result<Vec<Report>, String> {
    let members = members(&clients.cluster);
    let mut result: Result<Vec<Report>, String> = Ok(Vec::new());
    eventually(async || {
        result = read_once(clients).await;
        result.as_ref().is_ok_and(|reports| !reports.iter().any(|report| report.awaits_leader(&members)))
    })
    .await;
    result
}

fn members(cluster: &SimCluster) -> BTreeSet<u32> {
    cluster.nodes.iter().filter(|node| node.is_present()).map(|node| node.id).collect()
}

async fn read_once(clients: &Clients) -> Result<Vec<Report>, String> {
    let cluster = &clients.cluster;
    let time = ClusterTime {
        origin_ms: wall_now().0 - clients.recorder.now_ms() as i64,
        error_ms: clients.skew.as_millis() as i64 + CLOCK_MARGIN_MS,
    };
    let is_checked = |name: &str| {
        cluster.topics.iter().any(|topic| topic.name == name)
            || cluster.message_topics.iter().any(|topic| topic.name == name)
    };
    let described = cluster.retry(&mut cluster.after(0), describe_all).await;
    let mut reports = Vec::new();
    for report in described.map_err(|failure| format!("the loss reports cannot be read: {failure:?}"))? {
        let mut topics = Vec::new();
        for topic in report.topics.iter().filter(|topic| is_checked(&topic.name)) {
            topics.push(read_topic(cluster, report.clone(), topic).await);
        }
        reports.push(Report {
            id: report.id.to_string(),
            is_rebuild: report.cause == GapCause::Rebuild,
            leader: match report.cause {
                GapCause::FailOver(leader) => Some(leader.node().0 as u32),
                GapCause::Rebuild | GapCause::Merged | GapCause::Promotion => None,
            },
            has_leader_responded: report.leader_coverage.is_some(),
            window: time.window(report.from.0, report.until.map(|until| until.0)),
            saved_on: report.saved_by.map(|replica| replica.node().0 as u32),
            topics,
        });
    }
    reports.retain(|report| !report.topics.is_empty());
    Ok(reports)
}

async fn describe_all(broker: Broker) -> ItemResult<Vec<LossReport>> {
    let listed = broker.operations().losses().list().await;
    if !listed.unknown.is_empty() {
        return Err(BrokerError::LeaderNotAvailable);
    }
    let mut reports = Vec::new();
    for report in listed.reports {
        if !report.topics.is_empty() {
            reports.extend(broker.operations().losses().describe(report.id).await?);
        }
    }
    Ok(reports)
}

async fn read_topic(cluster: &SimCluster, report: LossReport, topic: &TopicLoss) -> ReportedTopic {
    let id = topic.id;
    let export = if report.saved_by.is_some_and(|replica| !cluster.nodes[replica.node().0 as usize].is_present()) {
        Err("the node has left".to_owned())
    } else {
        let call = move |broker: Broker| read_saved(broker, report, id);
        cluster.retry(&mut cluster.after(0), call).await.map_err(|failure| format!("{failure:?}"))
    };
    let partitions = topic.partitions.iter().map(|loss| ReportedPartition {
        partition: loss.partition as i32,
        first_offset: loss.first_offset.0,
        end_offset: loss.discarded.and_then(|saved| saved.end_offset).map(|end| end.0),
    });
    ReportedTopic {
        name: topic.name.clone(),
        durability: topic.durability.to_string(),
        is_complete: topic.is_complete,
        partitions: partitions.collect(),
        export,
    }
}

async fn read_saved(broker: Broker, report: LossReport, topic: TopicId) -> ItemResult<BTreeSet<Value>> {
    let mut values = BTreeSet::new();
    let mut next = Some(LogIndex(0));
    while let Some(from) = next {
        let page = broker.operations().losses().read(&report, from).await?;
        next = page.next;
        for saved in page.batches.into_iter().filter(|saved| saved.partition.topic == topic) {
            let batch = RecordBatch::parse(saved.bytes).expect("a batch that was stored");
            values.extend(records_of(&batch).iter().map(value_of));
        }
    }
    Ok(values)
}
