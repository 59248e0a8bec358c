//! The source's side of a planned promotion: counts the state of topics that no Kafka consumer can read.
//!
//! The counts are no snapshot. The link reads them twice, and requires that the topics stand still in between.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use duolog_record::entry::Address;
use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_state::keys::TimerKind;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::link::{PendingState, StateKind};
use duolog_types::{Offset, TimestampMs, TopicId, TopicPartition, limits};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::MirrorService;
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::group::offset_copy::StoredGroup;
use crate::partition::leader_query::{Leader, LeaderQuery, ask_hosts};
use crate::replica::{Replica, disk_read};

/// Shorter than the time for which a link waits.
const TIMEOUT: Duration = Duration::from_secs(4);
const PAGE_ROWS: usize = 4_096;

/// By kind and consumer group.
type Counts = BTreeMap<(StateKind, Option<GroupId>), u64>;
type States = BTreeMap<TopicPartition, PartitionState>;

impl MirrorService {
    /// The pending state of topics, by name. It omits unknown ones. Works on any node.
    ///
    /// # Errors
    /// The leader of the catalog, of a partition or of a consumer group is unavailable.
    pub fn pending(&self, names: BTreeSet<String>) -> BoxFuture<'_, ItemResult<BTreeMap<String, Vec<PendingState>>>> {
        Box::pin(async move {
            self.catch_up(TIMEOUT).await?;
            let catalog = self.controller.metadata.catalog();
            let mut survey = Survey::default();
            let mut partitions = Vec::new();
            for topic in catalog.topics() {
                let owner = owner_of(&topic.row.name);
                if owner.is_some() || names.contains(&topic.row.name) {
                    let numbers = 0..topic.row.partitions.len() as u32;
                    partitions.extend(numbers.map(|partition| TopicPartition { topic: topic.id, partition }));
                }
                survey.owners.extend(owner.map(|owner| (topic.id, owner)));
            }
            survey.states = self.partition_states(&partitions).await?;
            for (group, stored) in self.groups.stored_groups(survey.group_ids()).await {
                survey.groups.insert(group, stored?);
            }
            let of_topic = |name: String| Some((name.clone(), survey.pending(catalog.by_name(&name).ok()?.id)));
            Ok(names.into_iter().filter_map(of_topic).collect())
        })
    }

    async fn partition_states(&self, partitions: &[TopicPartition]) -> ItemResult<States> {
        let controller = &self.controller;
        let query = |indexes: &[usize]| CountPending(indexes.iter().map(|at| partitions[*at]).collect());
        let responses = ask_hosts(&controller.replicas, &controller.metadata, partitions, &query, deadline(TIMEOUT));
        let mut states = States::new();
        for (_, response) in responses.await {
            states.extend(response?);
        }
        Ok(states)
    }
}

/// The kind of messages in a retry or dead-letter topic, and its consumer group.
fn owner_of(topic: &str) -> Option<(StateKind, GroupId)> {
    let owner = |prefix: &str, kind| Some((kind, GroupId(topic.strip_prefix(prefix)?.to_owned())));
    owner(limits::RETRY_TOPIC_PREFIX, StateKind::Retries)
        .or_else(|| owner(limits::DEAD_LETTER_TOPIC_PREFIX, StateKind::DeadLetters))
}

/// What the leaders and the coordinators have reported.
#[derive(Default)]
struct Survey {
    /// The retry and dead-letter topics.
    owners: BTreeMap<TopicId, (StateKind, GroupId)>,
    states: States,
    groups: BTreeMap<GroupId, StoredGroup>,
}

impl Survey {
    fn group_ids(&self) -> Vec<GroupId> {
        let popping = self.states.values().flat_map(|state| &state.pops).map(|pop| &pop.group);
        let all: BTreeSet<&GroupId> = self.owners.values().map(|(_, group)| group).chain(popping).collect();
        all.into_iter().cloned().collect()
    }

    fn pending(&self, topic: TopicId) -> Vec<PendingState> {
        let mut counts = Counts::new();
        for (&partition, state) in self.states.range(partitions_of(topic)) {
            for ((kind, group), count) in &state.counts {
                add(&mut counts, *kind, group.as_ref(), *count);
            }
            for pop in &state.pops {
                let repeated = pop.settled_from(self.resume_offset(&pop.group, partition));
                add(&mut counts, StateKind::Acknowledgements, Some(&pop.group), repeated);
            }
        }
        for (&holder, (kind, group)) in self.owners.iter().filter(|(_, (_, group))| self.may_consume(group, topic)) {
            for (&partition, state) in self.states.range(partitions_of(holder)) {
                let delayed = state.counts.get(&(StateKind::DelayedMessages, None)).copied().unwrap_or(0);
                let due = length(self.resume_offset(group, partition)..state.offsets.end);
                add(&mut counts, *kind, Some(group), delayed + due);
            }
        }
        let states = counts.into_iter().filter(|(_, count)| *count > 0);
        states.map(|((kind, group), count)| PendingState { kind, group: group.map(|group| group.0), count }).collect()
    }

    /// Where a group would continue with only its committed offset.
    fn resume_offset(&self, group: &GroupId, partition: TopicPartition) -> Offset {
        let start = self.states[&partition].offsets.start;
        self.groups[group].offsets.get(&partition).map_or(start, |committed| committed.offset.max(start))
    }

    /// A group without offsets in ordinary topics may have consumed any.
    fn may_consume(&self, group: &GroupId, topic: TopicId) -> bool {
        let offsets = &self.groups[group].offsets;
        offsets.range(partitions_of(topic)).next().is_some()
            || offsets.keys().all(|partition| self.owners.contains_key(&partition.topic))
    }
}

fn partitions_of(topic: TopicId) -> Range<TopicPartition> {
    TopicPartition { topic, partition: 0 }..TopicPartition { topic, partition: u32::MAX }
}

fn add(counts: &mut Counts, kind: StateKind, group: Option<&GroupId>, count: u64) {
    *counts.entry((kind, group.cloned())).or_default() += count;
}

fn length(offsets: Range<Offset>) -> u64 {
    (offsets.end.0 - offsets.start.0).max(0).cast_unsigned()
}

/// What the leader of a partition knows without the committed offsets.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PartitionState {
    /// From the log start to the high watermark.
    offsets: Range<Offset>,
    counts: Counts,
    pops: Vec<PopProgress>,
}

#[derive(Serialize, Deserialize)]
struct PopProgress {
    group: GroupId,
    cursor: Offset,
    /// The messages below the cursor that are not acknowledged.
    unsettled: u64,
}

impl PopProgress {
    /// `offset` is not above the first unsettled message, unless an operator has moved the group ahead.
    fn settled_from(&self, offset: Offset) -> u64 {
        length(offset..self.cursor).saturating_sub(self.unsettled)
    }
}

/// Returns the state of each partition.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CountPending(Vec<TopicPartition>);

impl LeaderQuery for CountPending {
    const NAME: &'static str = "mirrors.count_pending";
    type Response = States;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<States> {
        leader.apply_log().await?;
        disk_read::cold(|| read_states(&leader.replica, &self.0)).await
    }
}

fn read_states(replica: &Replica, partitions: &[TopicPartition]) -> ItemResult<States> {
    let tables = replica.tables();
    let mut states: States = partitions.iter().map(|partition| (*partition, PartitionState::default())).collect();
    // The ends are read later, so a retry that becomes due meanwhile is not missed.
    count_timers(&*tables, TimerKind::Delivery, StateKind::DelayedMessages, &mut states)?;
    for timer in [TimerKind::CheckBack, TimerKind::InDoubt, TimerKind::Parked, TimerKind::Publication] {
        count_timers(&*tables, timer, StateKind::HalfMessages, &mut states)?;
    }
    count_light_queues(&*tables, &mut states)?;
    for (&partition, state) in &mut states {
        let (end, _) = replica.ends(partition)?.ok_or(BrokerError::LeaderNotAvailable)?;
        state.offsets = replica.log_start(partition)?..end;
        for group in reader::pop_groups(&*tables, partition)? {
            let lite_cursors = reader::lite_cursor_count(&*tables, partition, &group)?;
            add(&mut state.counts, StateKind::LightQueues, Some(&group), lite_cursors);
            let pop = reader::pop_state(&*tables, partition, &group)?;
            let unsettled = pop.deliveries.iter().map(|(_, row)| row.messages.len() as u64).sum();
            state.pops.extend(pop.cursor.map(|cursor| PopProgress { group, cursor: cursor.offset, unsettled }));
        }
    }
    Ok(states)
}

fn count_timers(
    tables: &dyn TableReader,
    timer: TimerKind,
    kind: StateKind,
    states: &mut States,
) -> Result<(), StateError> {
    let mut next = Some((TimestampMs(i64::MIN), Address::FIRST));
    while let Some(from) = next {
        let page = reader::timers_from(tables, timer, from, PAGE_ROWS + 1)?;
        next = page.get(PAGE_ROWS).map(|timer| (timer.time, timer.address));
        for timer in page.iter().take(PAGE_ROWS) {
            states.entry(timer.partition).and_modify(|state| add(&mut state.counts, kind, None, 1));
        }
    }
    Ok(())
}

/// Counts the commits in lite topics. A light message queue counts for the partition of its last message.
fn count_light_queues(tables: &dyn TableReader, states: &mut States) -> Result<(), StateError> {
    let mut next = Some(LightQueue { parent: None, name: String::new() });
    while let Some(from) = next {
        let page = reader::light_queues(tables, &from, PAGE_ROWS + 1)?;
        next = page.get(PAGE_ROWS).map(|(queue, _)| queue.clone());
        for (queue, row) in page.iter().take(PAGE_ROWS) {
            if let Some(state) = queue.parent.and_then(|parent| states.get_mut(&parent)) {
                for group in reader::light_commits(tables, queue)?.0.keys() {
                    add(&mut state.counts, StateKind::LightQueues, Some(group), 1);
                }
            } else if queue.parent.is_none()
                && row.start < row.end
                && let Some(last) = reader::light_message(tables, queue, row.end.plus(-1))?
            {
                states
                    .entry(last.partition)
                    .and_modify(|state| add(&mut state.counts, StateKind::LightQueues, None, 1));
            }
        }
    }
    Ok(())
}
