//! `duolog link verify`. The nodes compare the records, and the command sums their steps.

use std::cell::RefCell;

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{MirrorState, MirrorTopicStatus, RecordDifference, Verified, VerifyPartition};
use futures_util::{StreamExt, stream};
use serde::Serialize;

use super::{LinkArgs, with_source_limit};
use crate::connection::{Api, Retry};
use crate::terminal::output::{ProgressLines, Table, count, printable};

/// The partitions that are compared at once.
const REQUESTS_MAX: usize = 4;
/// The differences that are listed per partition.
const DIFFERENCES_MAX: usize = 20;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link verify old
  duolog link verify old orders payments

The command reads all copied records from the source again. DELETED counts the offsets that one side no longer retains.
A partition in which a record differs stops. The exit code is then 1. It is also 1 if a partition could not be compared completely,
or if a topic is missing, has stopped, differs in its configs or has late writes.")]
pub struct VerifyCommand {
    #[command(flatten)]
    link: LinkArgs,
    /// The topics to compare. Default: all topics of the link.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
}

/// The sum of a partition's steps. See [`Verified`].
#[derive(Default, Serialize)]
struct Comparison {
    topic: String,
    partition: u32,
    records: u64,
    deleted_offsets: u64,
    difference_count: u64,
    differences: Vec<RecordDifference>,
    /// It includes a failed request.
    incomplete: Vec<String>,
}

#[derive(Default)]
struct Progress {
    lines: ProgressLines,
    records: u64,
    partitions_left: u64,
}

pub(super) async fn run(VerifyCommand { link, topics }: VerifyCommand) -> anyhow::Result<()> {
    let api = link.connection.api().await?;
    let mut comparisons = Vec::new();
    let mut late = Vec::new();
    let topics = link.status(&api, &topics).await?.topics;
    for topic in &topics {
        late.extend((topic.late_offsets > Some(0)).then(|| topic.name.clone()));
        if topic.late_offsets.is_none() {
            crate::note!("warning: the late writes of topic {} are unknown\n", topic.name);
        }
        for row in &topic.partitions {
            comparisons.push(Comparison {
                topic: topic.name.clone(),
                partition: row.partition,
                ..Comparison::default()
            });
        }
    }
    ensure!(!topics.is_empty(), "link {0} has no topics yet; see `duolog link status {0}`", link.name);
    let api = with_source_limit(&api, Retry::Unavailable);
    let path = format!("{}/verify", link.path());
    let progress = RefCell::new(Progress { partitions_left: comparisons.len() as u64, ..Progress::default() });
    stream::iter(&mut comparisons).for_each_concurrent(REQUESTS_MAX, |sum| compare(&api, &path, sum, &progress)).await;
    link.output.print(&comparisons, &report(&comparisons))?;
    ensure!(
        comparisons.iter().all(|sum| sum.difference_count == 0),
        "the records differ from the source's; `duolog link status {}` names the remedies",
        link.name
    );
    let problems: Vec<String> = topics.iter().filter_map(problem).collect();
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    ensure!(comparisons.iter().all(|sum| sum.incomplete.is_empty()), "the comparison is incomplete");
    ensure!(
        late.is_empty(),
        "the copied records are equal, but the source has later ones in {}; see `duolog link status {}`",
        late.join(", "),
        link.name
    );
    Ok(())
}

/// Why a topic is no copy of the source, even if its records are equal.
fn problem(topic: &MirrorTopicStatus) -> Option<String> {
    let stopped = topic.partitions.iter().find(|partition| partition.state == MirrorState::Stopped);
    let problem = stopped.map_or(&topic.problem, |partition| &partition.problem).as_ref()?;
    Some(printable(&format!("topic {} does not follow the source: {problem}", topic.name)))
}

async fn compare(api: &Api, path: &str, sum: &mut Comparison, progress: &RefCell<Progress>) {
    let mut request = VerifyPartition { topic: sum.topic.clone(), partition: sum.partition, cursor: None };
    loop {
        let response = api.post::<Verified>(path, &request).await;
        let step = response.unwrap_or_else(|error| Verified { incomplete: vec![error.message], ..Verified::default() });
        progress.borrow_mut().add(&step);
        request.cursor = step.cursor;
        sum.add(step);
        if request.cursor.is_none() {
            return;
        }
    }
}

impl Comparison {
    fn add(&mut self, step: Verified) {
        self.records += step.records;
        self.deleted_offsets += step.deleted_offsets;
        self.difference_count += step.difference_count;
        self.differences.extend(step.differences);
        self.differences.truncate(DIFFERENCES_MAX);
        self.incomplete.extend(step.incomplete);
        self.incomplete.dedup();
    }
}

impl Progress {
    fn add(&mut self, step: &Verified) {
        self.records += step.records;
        self.partitions_left -= u64::from(step.cursor.is_none());
        self.lines.show(&format!(
            "verified {}, {} left",
            count(self.records, "record"),
            count(self.partitions_left, "partition")
        ));
    }
}

fn report(all: &[Comparison]) -> String {
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", ">EQUAL RECORDS", ">DIFFERENCES", ">DELETED"]).unwrapped(0);
    for partitions in all.chunk_by(|a, b| a.topic == b.topic) {
        let total = |field: fn(&Comparison) -> u64| partitions.iter().map(field).sum::<u64>().to_string();
        table.row(vec![
            partitions[0].topic.clone(),
            partitions.len().to_string(),
            total(|sum| sum.records),
            total(|sum| sum.difference_count),
            total(|sum| sum.deleted_offsets),
        ]);
    }
    let mut lines = vec![table.to_string()];
    for sum in all {
        let name = format!("partition {}-{}", sum.topic, sum.partition);
        lines.extend(sum.differences.iter().map(|found| format!("{name}, offset {}: {}", found.offset, found.kind)));
        lines.extend(
            sum.incomplete.iter().map(|reason| format!("{name} was not compared completely: {}", printable(reason))),
        );
    }
    let records = count(all.iter().map(|sum| sum.records).sum(), "record");
    lines.push(format!(
        "verified {records}, found {}",
        count(all.iter().map(|sum| sum.difference_count).sum(), "difference")
    ));
    lines.join("\n")
}
