//! The copying of records: one task per link on the leader of each data group.
//!
//! A partition is idle, or belongs to a round. A round fetches once from one node of the source, and appends the result. Each
//! node has one round at a time, so a slow node delays only its own partitions.

mod batches;
mod partition;
mod round;
pub(crate) mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::{MirrorTerm, MirrorTopic};
use duolog_kafka_client::ClusterInfo;
use duolog_types::TopicPartition;
use duolog_types::link::Link;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep};

pub(crate) use self::partition::with_remedies;
use self::partition::{Partition, RETRY_INTERVAL};
use self::round::Round;
use crate::error::LinkError;
use crate::links::{Links, Local};
use crate::progress::Problem;
use crate::source::Source;

/// The source's metadata is read this often, and after each error.
const METADATA_INTERVAL: Duration = Duration::from_secs(10);
/// A task logs one failure in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

enum Event {
    /// The metadata, and when it was requested.
    Metadata(Result<ClusterInfo, LinkError>, Instant),
    RoundEnded(i32, Vec<Partition>),
}

struct Copier<'a> {
    links: &'a Links,
    link: &'a Link,
    term: &'a MirrorTerm,
    source: &'a Result<Source, LinkError>,
    local: Arc<Local>,
    /// The partitions to copy, with their topics.
    assigned: BTreeMap<TopicPartition, Arc<MirrorTopic>>,
    idle: Vec<Partition>,
    busy_nodes: BTreeSet<i32>,
    metadata: Option<(Result<ClusterInfo, LinkError>, Instant)>,
    is_reading_metadata: bool,
    pending: FuturesUnordered<BoxFuture<'a, Event>>,
    logged_at: Option<Instant>,
}

/// Copies a link's partitions in a data group until it is cancelled.
pub(crate) async fn run(links: Links, link: Arc<Link>, term: MirrorTerm) {
    let source = links.connect(link.clone());
    let mut catalog = links.broker.mirrors().watch_catalog();
    let mut copier = Copier {
        links: &links,
        link: &link,
        term: &term,
        source: &source,
        local: links.local(&link.name),
        assigned: BTreeMap::new(),
        idle: Vec::new(),
        busy_nodes: BTreeSet::new(),
        metadata: None,
        is_reading_metadata: false,
        pending: FuturesUnordered::new(),
        logged_at: None,
    };
    let mut version = None;
    loop {
        let current = *catalog.borrow_and_update();
        if version.replace(current) != Some(current) {
            copier.assign();
        }
        if !link.is_paused {
            copier.read_metadata();
            copier.start_rounds();
        }
        tokio::select! {
            biased;
            Some(event) = copier.pending.next() => copier.on_event(event),
            () = sleep(RETRY_INTERVAL) => {}
        }
    }
}

impl Copier<'_> {
    /// Follows the catalog.
    fn assign(&mut self) {
        let group = self.term.group();
        let before = std::mem::take(&mut self.assigned);
        let mut all = self.local.progress.lock();
        let progress = all.entry(group).or_default();
        let mut known = std::mem::take(progress);
        for topic in self.links.broker.mirrors().topics(&self.link.name).into_iter().map(Arc::new) {
            for id in topic.partitions_in(group) {
                let own = progress.entry(id).or_insert(known.remove(&id).unwrap_or_default());
                if !topic.mirror.is_fenced {
                    self.assigned.insert(id, topic.clone());
                    self.idle
                        .extend((!before.contains_key(&id)).then(|| Partition::new(id, topic.clone(), own.clone())));
                }
            }
        }
    }

    fn read_metadata(&mut self) {
        let now = Instant::now();
        let source = self.source;
        let is_due = self.metadata.as_ref().is_none_or(|&(_, read_at)| {
            // A stop may last for weeks, so it causes no request of its own.
            let mut retried = self.idle.iter().filter(|partition| !partition.progress.is_stopped());
            let is_awaited = retried.any(|partition| read_at < partition.retry_at && partition.retry_at <= now);
            now >= read_at + if is_awaited { RETRY_INTERVAL } else { METADATA_INTERVAL }
        });
        if !is_due || self.is_reading_metadata || self.assigned.is_empty() {
            return;
        }
        // A node that is cut off would name the same stale leader again.
        if let Ok(source) = source
            && self.idle.iter().any(|partition| partition.has_failed)
        {
            source.client.switch_node();
        }
        let mut names: Vec<String> = self.assigned.values().map(|topic| topic.name.clone()).collect();
        names.dedup();
        let read = async move { source.as_ref().map_err(LinkError::clone)?.cluster(Some(&names)).await };
        self.is_reading_metadata = true;
        self.pending.push(read.map(move |result| Event::Metadata(result, now)).boxed());
    }

    fn start_rounds(&mut self) {
        let Some((cluster, read_at)) = &self.metadata else { return };
        let mut by_node = BTreeMap::<i32, Vec<Partition>>::new();
        let mut failed = Vec::new();
        for mut partition in std::mem::take(&mut self.idle) {
            let Some(topic) = self.assigned.get(&partition.id) else { continue };
            partition.topic = topic.clone();
            match (partition.retry_at <= *read_at).then(|| partition.locate(cluster)) {
                Some(Ok(node)) if !self.busy_nodes.contains(&node) => by_node.entry(node).or_default().push(partition),
                Some(Ok(_)) | None => self.idle.push(partition),
                Some(Err(problem)) => {
                    partition.fail(problem);
                    failed.push(partition);
                }
            }
        }
        if let (Ok(source), Ok(cluster)) = (self.source, cluster) {
            let rounds = cluster.nodes.len().min(self.assigned.len());
            for (node, partitions) in by_node {
                let round = Round { links: self.links, term: self.term, source, node, rounds };
                self.busy_nodes.insert(node);
                self.pending.push(round.run(partitions).map(move |ended| Event::RoundEnded(node, ended)).boxed());
            }
        }
        self.take_back(failed);
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Metadata(result, read_at) => {
                self.is_reading_metadata = false;
                self.metadata = Some((result, read_at));
            }
            Event::RoundEnded(node, partitions) => {
                self.busy_nodes.remove(&node);
                self.take_back(partitions);
            }
        }
    }

    /// Publishes the progress of partitions, and makes them idle.
    fn take_back(&mut self, partitions: Vec<Partition>) {
        let mut all = self.local.progress.lock();
        for Partition { id, topic, progress, .. } in &partitions {
            let Some(published) = all.get_mut(&self.term.group()).and_then(|group| group.get_mut(id)) else { continue };
            let link = &self.link.name;
            let topic = &topic.name;
            let partition = id.partition;
            match (&progress.problem, &published.problem) {
                (Some(problem), _) if problem.is_stop() && !published.is_stopped() => {
                    let reason = problem.reason();
                    tracing::warn!(%link, %topic, partition, %reason, "a mirror partition has stopped");
                }
                // A leader change fails one attempt.
                (Some(Problem::Failing(reason)), Some(_))
                    if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) =>
                {
                    self.logged_at = Some(Instant::now());
                    tracing::warn!(%link, %topic, partition, %reason, "failed to copy a partition; retrying");
                }
                _ => {}
            }
            published.clone_from(progress);
        }
        self.idle.extend(partitions);
    }
}
