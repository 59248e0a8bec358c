//! Collects the progress of mirror partitions from their leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState};
use duolog_broker::{Call, CallResult, MirrorTerm, MirrorTopic};
use duolog_types::{BrokerGroupId, TopicPartition, millis};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::links::Links;
use crate::progress::{Problem, Progress};

pub(crate) type Statuses = BTreeMap<TopicPartition, MirrorPartitionStatus>;

pub(crate) fn register(links: &Arc<Links>) {
    links.broker.calls().register::<ListProgress>(links);
}

/// The mirrors of a link that are not fenced, with the status of their partitions.
pub(crate) struct Mirrors {
    /// Every status is newer.
    requested_at: Instant,
    pub(crate) by_name: BTreeMap<String, (MirrorTopic, Vec<MirrorPartitionStatus>)>,
}

impl Mirrors {
    pub(crate) async fn read(links: &Links, link: &str) -> Self {
        let requested_at = Instant::now();
        let topics = links.copied_topics(link);
        let statuses = collect(links, link, &topics).await;
        let by_name = topics.into_iter().zip(statuses).map(|mirror| (mirror.0.name.clone(), mirror)).collect();
        Self { requested_at, by_name }
    }

    /// The end of a partition, if a fetch after `since` has shown it to be a prefix of the source.
    pub(crate) fn confirmed_end(&self, status: &MirrorPartitionStatus, since: Instant) -> Option<i64> {
        let age_ms_max = millis(self.requested_at.duration_since(since)).unsigned_abs();
        status
            .end
            .filter(|_| status.state != MirrorState::Stopped && status.contact_age_ms.is_some_and(|ms| ms < age_ms_max))
    }
}

/// The status of each partition of each topic, in order. Its state ignores a pause and a fence.
pub(crate) async fn collect(links: &Links, link: &str, topics: &[MirrorTopic]) -> Vec<Vec<MirrorPartitionStatus>> {
    let groups: BTreeSet<BrokerGroupId> = topics.iter().flat_map(|topic| &topic.partitions).copied().collect();
    let mut calls = Vec::new();
    for &group in &groups {
        calls.push(links.broker.calls().call_leader(group, ListProgress { link: link.to_owned(), group }));
    }
    let responses = join_all(calls).await;
    let responses: BTreeMap<_, _> = groups.into_iter().zip(responses).collect();
    let status = |topic: &MirrorTopic, group: &BrokerGroupId, partition: u32| match &responses[group] {
        Ok(statuses) => {
            let found = statuses.get(&TopicPartition { topic: topic.id, partition });
            found.cloned().unwrap_or_else(|| without_progress(partition, MirrorState::Starting))
        }
        Err(error) => MirrorPartitionStatus {
            problem: Some(format!("the leader of broker group {group} is unavailable: {error}")),
            ..without_progress(partition, MirrorState::Failing)
        },
    };
    let of_topic = |topic: &MirrorTopic| {
        topic.partitions.iter().zip(0_u32..).map(|(group, partition)| status(topic, group, partition)).collect()
    };
    topics.iter().map(of_topic).collect()
}

/// The status of a link's partitions in a data group that this node leads.
pub(crate) fn of_term(links: &Links, link: &str, term: &MirrorTerm) -> Statuses {
    let all = links.local(link).progress.lock().get(&term.group()).cloned().unwrap_or_default();
    let status = |(id, progress): (TopicPartition, Progress)| {
        // A new leader finds a stored stop only when it reaches the source.
        let problem = term.stop_of(id).ok().flatten().map(Problem::Stopped).or(progress.problem);
        let progress = Progress { problem, ..progress };
        (id, progress.status(id.partition, term.log_start(id).ok(), term.committed_end(id).ok().flatten()))
    };
    all.into_iter().map(status).collect()
}

pub(crate) fn without_progress(partition: u32, state: MirrorState) -> MirrorPartitionStatus {
    MirrorPartitionStatus {
        partition,
        state,
        start: None,
        end: None,
        source_end: None,
        lag: None,
        lag_ms: None,
        contact_age_ms: None,
        skipped: 0,
        problem: None,
    }
}

/// The lag of a topic, if that of every partition is known.
pub(crate) fn total_lag(partitions: &[MirrorPartitionStatus]) -> Option<i64> {
    partitions.iter().try_fold(0_i64, |total, partition| Some(total.saturating_add(partition.lag?)))
}

#[derive(Serialize, Deserialize)]
struct ListProgress {
    link: String,
    group: BrokerGroupId,
}

impl Call for ListProgress {
    const NAME: &'static str = "links.list_progress";
    type Service = Links;
    type Response = Statuses;

    async fn serve(self, links: &Links) -> CallResult<Self> {
        Ok(of_term(links, &self.link, &links.term(self.group)?))
    }
}
