//! The cluster's loss reports and their records, read from the admin API at the end of a run.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use duolog_checker::history::losses::{ClusterTime, Losses, Report, ReportedPartition, ReportedTopic};
use duolog_checker::history::{Event, Value};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::deployment::{Deployment, LIMIT};
use crate::cluster::Cluster;
use crate::workload::Shared;
use crate::workload::topics::ConfigNames;

/// How long the former leaders may take to respond.
const WITNESS_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The cluster time of local nodes follows no injected jump.
const CLOCK_ERROR_MS: i64 = 1_000;

/// The admin API of a cluster.
pub(crate) enum Source<'a> {
    Temporary(&'a Cluster),
    /// Its clocks are unknown, so the times of its reports are ignored.
    Deployment(&'a Deployment),
}

#[derive(Deserialize)]
struct ListReply {
    reports: Vec<ReportReply>,
    unknown_broker_groups: Vec<u32>,
}

#[derive(Deserialize)]
struct ReportReply {
    id: String,
    cause: String,
    leader: Option<u32>,
    leader_coverage: Option<String>,
    from_ms: i64,
    until_ms: Option<i64>,
    saved_on: Option<u32>,
    topics: Vec<TopicReply>,
}

#[derive(Deserialize)]
struct TopicReply {
    name: String,
    deleted: bool,
    durability: String,
    complete: bool,
    records: u64,
    #[serde(default)]
    partitions: Vec<ReportedPartition>,
}

#[derive(Deserialize)]
struct PageReply {
    records: Vec<RecordReply>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct RecordReply {
    value_base64: Option<String>,
}

impl Source<'_> {
    /// Records the reports on the run's topics, once their leaders have responded or the time is up.
    pub(crate) fn record(&self, shared: &Shared, members: BTreeSet<u32>, names: ConfigNames) {
        let end = Instant::now() + WITNESS_LIMIT;
        let result = loop {
            let result = self.read(shared, &members);
            let is_settled = result.as_ref().is_ok_and(|all| !all.iter().any(|report| report.awaits_leader(&members)));
            if is_settled || Instant::now() >= end {
                break result;
            }
            sleep(POLL_INTERVAL);
        };
        // With `min.insync.replicas=1`, another producer could have had asynchronous replication.
        let has_fixed_modes = names == ConfigNames::Duolog;
        shared.recorder.record(match result {
            Ok(reports) => Event::Losses(Losses { reports, members, has_fixed_modes, faults_known_since_ms: Some(0) }),
            Err(error) => Event::Inconclusive { reason: format!("cannot read the loss reports: {error:#}") },
        });
    }

    fn read(&self, shared: &Shared, members: &BTreeSet<u32>) -> Result<Vec<Report>> {
        let list: ListReply = self.get("/losses")?;
        let unknown = duolog_checker::text::list(&list.unknown_broker_groups, "");
        ensure!(unknown.is_empty(), "the broker groups {unknown} have no leader");
        let origin_ms = jiff::Timestamp::now().as_millisecond() - shared.recorder.now_ms() as i64;
        let time = matches!(self, Self::Temporary(_)).then_some(ClusterTime { origin_ms, error_ms: CLOCK_ERROR_MS });
        let mut reports = Vec::new();
        for listed in list.reports.iter().filter(|listed| listed.topics.iter().any(|topic| is_of_run(shared, topic))) {
            let reply: ReportReply = self.get(&format!("/losses/{}", listed.id))?;
            let mut topics = Vec::new();
            for topic in reply.topics.into_iter().filter(|topic| is_of_run(shared, topic)) {
                let export = match reply.saved_on.filter(|_| topic.records > 0) {
                    None => Ok(BTreeSet::new()),
                    Some(node) if !members.contains(&node) => Err(format!("node {node} has left")),
                    Some(_) => self.export(&listed.id, &topic.name).map_err(|error| format!("{error:#}")),
                };
                let TopicReply { name, durability, complete, partitions, .. } = topic;
                topics.push(ReportedTopic { name, durability, is_complete: complete, partitions, export });
            }
            reports.push(Report {
                id: reply.id,
                is_rebuild: reply.cause == "rebuild",
                leader: reply.leader,
                has_leader_responded: reply.leader_coverage.is_some(),
                window: time.map(|time| time.window(reply.from_ms, reply.until_ms)).unwrap_or_default(),
                saved_on: reply.saved_on,
                topics,
            });
        }
        reports.retain(|report| !report.topics.is_empty());
        Ok(reports)
    }

    fn export(&self, id: &str, topic: &str) -> Result<BTreeSet<Value>> {
        let first = format!("/losses/{id}/records?topic={topic}");
        let mut values = BTreeSet::new();
        let mut next = Some(first.clone());
        while let Some(path) = next {
            // An election can fail one request.
            let page: PageReply = self.get(&path).or_else(|_| {
                sleep(POLL_INTERVAL);
                self.get(&path)
            })?;
            for record in page.records {
                values.insert(Value::of_payload(&STANDARD.decode(record.value_base64.unwrap_or_default())?));
            }
            next = page.next_cursor.map(|cursor| format!("{first}&cursor={cursor}"));
        }
        Ok(values)
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        match self {
            Self::Deployment(deployment) => deployment.get(path, LIMIT),
            Self::Temporary(cluster) => {
                let page = cluster.members()[0].local.get(&format!("/api/v1{path}"), LIMIT)?;
                ensure!(page.status == 200, "GET {path} returned {}: {}", page.status, page.body);
                serde_json::from_str(&page.body).with_context(|| format!("cannot parse the response to GET {path}"))
            }
        }
    }
}

/// An earlier run with the same seed had the same names.
fn is_of_run(shared: &Shared, topic: &TopicReply) -> bool {
    let of_kafka = shared.topics.iter().map(|own| &own.name);
    let mut names = of_kafka.chain(shared.message_topics.iter().map(|own| &own.name));
    !topic.deleted && names.any(|name| *name == topic.name)
}
