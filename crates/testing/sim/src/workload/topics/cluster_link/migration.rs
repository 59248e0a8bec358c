//! An input topic and its output topic, from their creation at the source until they are promoted. The input then gets
//! local records.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use duolog_admin_api::PromoteTopics;
use duolog_link::Links;
use duolog_record::BatchBuilder;
use duolog_simulator::Random;
use duolog_types::Offset;
use duolog_types::link::StateKind;
use tokio::time::{Instant, sleep};

use super::checks::{self, LOCAL, Log};
use super::writer::{Writer, Written};
use super::{LINK, Operator, PARTITIONS, RETRY_INTERVAL};
use crate::cluster::kafka::Failure;
use crate::cluster::{SimCluster, new_topic};
use crate::workload::wall_now;

/// How often the catalogs are inspected during a promotion.
const FENCE_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cutover {
    /// The application stops first, at any point of its work.
    Planned,
    /// The application keeps writing to the source.
    FailOver,
}

pub(super) struct Migration<'a> {
    operator: &'a Operator,
    target: &'a SimCluster,
    name: &'a str,
    output: String,
    cutover: Cutover,
    written: [RefCell<Written>; PARTITIONS.len()],
    /// The end of each partition at the last read of the mirror.
    seen_ends: [Cell<i64>; PARTITIONS.len()],
}

impl<'a> Migration<'a> {
    pub fn new(operator: &'a Operator, name: &'a str, cutover: Cutover) -> Self {
        Self {
            operator,
            target: &operator.clients.cluster,
            name,
            output: format!("{name}-output"),
            cutover,
            written: Default::default(),
            seen_ends: Default::default(),
        }
    }

    pub async fn run(&self, mut random: Random) -> Result<(), String> {
        let Self { operator, name, .. } = *self;
        for (name, partitions) in [(self.output.as_str(), 1), (name, PARTITIONS.len() as i32)] {
            let mut topic = new_topic(name, partitions, "sync/sync".to_owned(), None);
            // A fail-over would otherwise pause the expiry that other workloads wait for.
            topic.configs.push(("retention.ms".to_owned(), Some("-1".to_owned())));
            let create = async || operator.source.create_topic(topic.clone()).await.then_some(()).ok_or(());
            operator.persist("its creation", create).await?;
        }
        let mut writer = Writer {
            operator,
            name,
            output: &self.output,
            holds_output: random.one_in(2),
            written: &self.written,
            random: random.fork(),
        };
        while_writing(&mut writer, self.watch(random)).await?;
        if self.cutover == Cutover::FailOver {
            operator.count("fail-overs of mirrors", 1);
            return while_writing(&mut writer, self.promote()).await;
        }
        operator.count("planned promotions of mirrors", 1);
        let before = self.group_offsets(&operator.source).await?;
        self.promote().await?;
        let copied = self.group_offsets(self.target).await?;
        // A commit that was in flight may have taken effect since.
        if copied != before && self.group_offsets(&operator.source).await? == before {
            return Err(format!(
                "after a planned promotion the group is at {copied:?}, but at {before:?} at the source"
            ));
        }
        Ok(())
    }

    /// Checks the mirror for a while.
    async fn watch(&self, mut random: Random) -> Result<(), String> {
        let until = Instant::now() + random.ms(1_500..5_000);
        while Instant::now() < until {
            sleep(RETRY_INTERVAL).await;
            for partition in PARTITIONS {
                self.check(partition, None).await?;
            }
            if random.one_in(4)
                && let Ok(offset) = self.produce_locally(0).await
            {
                return Err(format!("it has accepted a producer's record at offset {}", offset.0));
            }
        }
        Ok(())
    }

    async fn promote(&self) -> Result<(), String> {
        let operator = self.operator;
        let request = PromoteTopics {
            topics: vec![self.name.to_owned(), self.output.clone()],
            all: false,
            accept_loss: self.cutover == Cutover::FailOver,
            // The target may have fewer broker groups.
            abandon: vec![StateKind::QueueLayout],
        };
        let promote = |links: Links| async move { links.promote(LINK.to_owned(), request).await };
        let attempt = async || -> Result<(), String> {
            let outcome = operator.call(promote.clone()).await?;
            let errors = outcome.topics.into_iter().filter_map(|result| result.error);
            outcome.obstacles.into_iter().chain(errors).next().map_or(Ok(()), Err)
        };
        tokio::select! {
            biased;
            violation = self.partial_fence() => return Err(violation),
            result = operator.persist("its promotion", attempt) => result?,
        }
        let stored = async || {
            let node = &self.target.nodes[operator.next_node()];
            node.inspect(|broker| broker.mirrors().promotions(LINK).ok()?.remove(self.name)).flatten().ok_or(())
        };
        let ends = operator.persist("the read of its promotion", stored).await?.ends;
        // A local record would make the log reject a late copy, even without the fence.
        sleep(5 * RETRY_INTERVAL).await;
        for partition in PARTITIONS {
            operator.persist("a produce after its promotion", async || self.produce_locally(partition).await).await?;
            self.check(partition, Some(ends[partition as usize].0)).await?;
        }
        operator.count("offsets mirrored", ends.iter().map(|end| end.0 as u64).sum());
        Ok(())
    }

    /// Returns when a node's catalog has fenced only one of the two topics. A crash at that moment would leave them so.
    async fn partial_fence(&self) -> String {
        loop {
            for node in self.target.nodes.iter() {
                let mirrors = node.inspect(|broker| broker.mirrors().topics(LINK)).unwrap_or_default();
                let is_fenced = |name: &str| Some(mirrors.iter().find(|topic| topic.name == name)?.mirror.is_fenced);
                if is_fenced(self.name).zip(is_fenced(&self.output)).is_some_and(|(input, output)| input != output) {
                    return format!("node {} has fenced only one topic of the promotion", node.id);
                }
            }
            sleep(FENCE_INTERVAL).await;
        }
    }

    async fn check(&self, partition: i32, promoted_at: Option<i64>) -> Result<(), String> {
        let index = partition as usize;
        // Each read is limited by later ones, and all of them only grow.
        let offset = self.group_offsets(self.target).await?[index];
        let output = self.read(self.target, &self.output, 0).await?;
        let mirror = self.read(self.target, self.name, partition).await?;
        let source = self.read(&self.operator.source, self.name, partition).await?;
        let (end, written) = (promoted_at.unwrap_or(mirror.end), self.written[index].borrow());
        let check = || {
            checks::fence(&mirror, end)?;
            let seen_end = self.seen_ends[index].replace(end);
            if end < seen_end {
                return Err(format!("its end has moved back from offset {seen_end} to {end}"));
            }
            checks::prefix(&mirror, &source, end, &written)?;
            if promoted_at.is_some() && self.cutover == Cutover::Planned {
                checks::no_loss(end, &written)?;
                checks::outputs(Some(end), &output, &written)?;
            }
            checks::group_offset(offset, end, &written)?;
            checks::outputs(offset, &output, &written)
        };
        check().map_err(|violation| format!("partition {partition}: {violation}"))
    }

    async fn read(&self, cluster: &SimCluster, topic: &str, partition: i32) -> Result<Log, String> {
        let read = async |node| -> Result<Log, Failure> {
            let mut log = Log::default();
            loop {
                let fetched = cluster.read_committed(node, topic, partition, log.end).await?;
                let records = fetched.records.into_iter();
                log.records.extend(
                    records.map(|record| (record.offset.0, (record.timestamp, record.value.unwrap_or_default()))),
                );
                let from = std::mem::replace(&mut log.end, fetched.end_offset);
                if log.end >= fetched.last_stable_offset {
                    return Ok(log);
                } else if log.end == from {
                    return Err(Failure::Unknown(format!("the fetch at offset {from} is empty")));
                }
            }
        };
        self.operator.persist("a read", async || cluster.retry_request(&mut 0, &read).await).await
    }

    async fn group_offsets(&self, cluster: &SimCluster) -> Result<Vec<Option<i64>>, String> {
        let fetch = async |node| cluster.committed_offsets(node, self.name, self.name, &PARTITIONS).await;
        self.operator
            .persist("a read of the group's offsets", async || cluster.retry_request(&mut 0, &fetch).await)
            .await
    }

    async fn produce_locally(&self, partition: i32) -> Result<Offset, Failure> {
        let mut builder = BatchBuilder::new();
        builder.push(wall_now(), None, Some(LOCAL)).expect("a small record");
        let records = builder.build().expect("a small batch").into_bytes();
        self.target.retry_produce(&mut self.operator.next_node(), self.name, partition, records).await
    }
}

async fn while_writing<T>(writer: &mut Writer<'_>, work: impl Future<Output = T>) -> T {
    let mut write = async || -> Infallible {
        loop {
            writer.step().await;
        }
    };
    tokio::select! {
        biased;
        result = Box::pin(work) => result,
        never = Box::pin(write()) => match never {},
    }
}
