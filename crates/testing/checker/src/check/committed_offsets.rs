//! Checks that a committed offset never decreases or disappears, except by a reported truncation or a lower commit, and
//! that a member consumed every record below it.
//!
//! The last commit wins, as in Kafka. A member commits a lower offset if it fetched its start while an earlier commit was in flight.
//!
//! A commit with an unknown outcome may still take effect for a while. A response equal to such a commit is allowed,
//! unless a greater offset was acknowledged long after it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, View};
use crate::history::{Event, PartitionKey};
use crate::text;

/// A commit can no longer take effect this long after its client gave up.
const LATE_MS: u64 = 10_000;

/// The events for one group's offset in one partition, in recording order.
#[derive(Default)]
struct Partition {
    /// The acknowledged commits and the responses.
    known: Vec<Known>,
    /// The acknowledged commits.
    commits: Vec<Known>,
    /// The last time that a commit of each offset was given up.
    unknown_commits: BTreeMap<i64, u64>,
    truncations: Vec<(u64, i64)>,
    responses: Vec<OffsetResponse>,
    greatest_commit: i64,
    delivered: BTreeSet<i64>,
}

/// An offset that the broker had at some moment of a request.
#[derive(Clone, Copy)]
struct Known {
    start_ms: u64,
    time_ms: u64,
    offset: i64,
}

struct OffsetResponse {
    start_ms: u64,
    time_ms: u64,
    offset: Option<i64>,
    what: &'static str,
}

pub fn check(view: &View, findings: &mut Findings) {
    for (partition_key, partition) in collect(view) {
        for response in &partition.responses {
            check_response(findings, partition_key, &partition, response);
        }
        let missed: Vec<i64> =
            (0..partition.greatest_commit).filter(|offset| !partition.delivered.contains(offset)).collect();
        if let Some(first) = missed.first() {
            let text = format!(
                "{} records below the committed offset {} were not consumed by any member, the first at offset {first}",
                missed.len(),
                partition.greatest_commit
            );
            findings.at("committed_offsets", partition_key, text);
        }
    }
}

fn check_response(
    findings: &mut Findings,
    partition_key: PartitionKey,
    partition: &Partition,
    response: &OffsetResponse,
) {
    let truncated_offsets = partition.truncations.iter().filter(|(time_ms, _)| *time_ms <= response.time_ms).max();
    let binding =
        |time_ms: u64| time_ms < response.start_ms && truncated_offsets.is_none_or(|(at_ms, _)| time_ms > *at_ms);
    let overwrite = partition
        .commits
        .iter()
        .filter(|commit| Some(commit.offset) == response.offset && commit.start_ms <= response.time_ms);
    let overwritten_ms = overwrite.map(|commit| commit.time_ms).max();
    let stands = |known: &&Known| binding(known.time_ms) && Some(known.start_ms) > overwritten_ms;
    let Some(&Known { time_ms: guaranteed_ms, offset: guaranteed, .. }) =
        partition.known.iter().filter(stands).max_by_key(|known| known.offset)
    else {
        return;
    };
    let may_come_late = |offset| {
        partition.unknown_commits.get(&offset).is_some_and(|given_up_ms| guaranteed_ms <= given_up_ms + LATE_MS)
    };
    let kept = response.offset.is_some_and(|offset| offset >= guaranteed || may_come_late(offset));
    if !kept {
        let text = format!(
            "{} {} at {} ms, though offset {guaranteed} was committed at {guaranteed_ms} ms",
            response.what,
            text::or(response.offset, "no offset"),
            response.time_ms
        );
        findings.at("committed_offsets", partition_key, text);
    }
}

fn collect(view: &View) -> BTreeMap<PartitionKey, Partition> {
    let mut partitions: BTreeMap<PartitionKey, Partition> = BTreeMap::new();
    // A member's assignment, until its first record shows the start offset.
    let mut beginning: BTreeMap<(u32, PartitionKey), u64> = BTreeMap::new();
    let mut members = BTreeSet::new();
    for event in &view.history.events {
        match *event {
            Event::CommitAcked { start_ms, time_ms, partition_key, offset } => {
                let partition = partitions.entry(partition_key).or_default();
                partition.known.push(Known { start_ms, time_ms, offset });
                partition.commits.push(Known { start_ms, time_ms, offset });
                partition.greatest_commit = partition.greatest_commit.max(offset);
            }
            Event::CommitUnknown { time_ms, partition_key, offset, .. } => {
                let given_up_ms =
                    partitions.entry(partition_key).or_default().unknown_commits.entry(offset).or_default();
                *given_up_ms = time_ms.max(*given_up_ms);
            }
            Event::CommittedRead { start_ms, time_ms, partition_key, offset } => {
                let partition = partitions.entry(partition_key).or_default();
                partition.known.extend(offset.map(|offset| Known { start_ms, time_ms, offset }));
                partition.responses.push(OffsetResponse { start_ms, time_ms, offset, what: "the broker returned" });
            }
            Event::PulledBack { time_ms, partition_key, offset } => {
                partitions.entry(partition_key).or_default().truncations.push((time_ms, offset));
            }
            Event::Assigned { time_ms, reader, partition_key } => {
                members.insert(reader);
                beginning.insert((reader, partition_key), time_ms);
            }
            Event::Seen { time_ms, reader, partition_key, offset, .. } if members.contains(&reader) => {
                let partition = partitions.entry(partition_key).or_default();
                partition.delivered.insert(offset);
                if let Some(start_ms) = beginning.remove(&(reader, partition_key)) {
                    let what = "a member started at";
                    partition.responses.push(OffsetResponse { start_ms, time_ms, offset: Some(offset), what });
                }
            }
            _ => {}
        }
    }
    partitions
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, MEMBER, SYNC, finds, passes};
    use crate::history::{Event, PartitionKey};

    const PARTITION: PartitionKey = PartitionKey { topic: SYNC, partition: 0 };

    fn with(events: impl IntoIterator<Item = Event>) -> Fixture {
        let mut fixture = Fixture::clean();
        fixture.history.events.extend(events);
        fixture
    }

    fn committed(time_ms: u64, offset: i64) -> Event {
        Event::CommitAcked { start_ms: time_ms - 10, time_ms, partition_key: PARTITION, offset }
    }

    fn read(time_ms: u64, offset: Option<i64>) -> Event {
        Event::CommittedRead { start_ms: time_ms - 10, time_ms, partition_key: PARTITION, offset }
    }

    #[test]
    fn committed_offset_decreases() {
        finds(&with([committed(20_000, 200), read(20_100, Some(199))]), "committed_offsets");
        finds(&with([read(20_000, Some(200)), read(20_100, Some(199))]), "committed_offsets");
    }

    #[test]
    fn a_lower_commit_wins_only_if_it_may_be_the_last() {
        passes(&with([committed(20_000, 200), committed(20_050, 120), read(20_100, Some(120))]));
        passes(&with([committed(19_995, 120), committed(20_000, 200), read(20_100, Some(120))]));
        for others in [
            vec![committed(19_900, 120)],
            vec![committed(20_200, 120)],
            vec![committed(20_050, 121)],
            vec![committed(20_020, 120), committed(20_050, 130)],
            vec![committed(19_995, 120), read(20_050, Some(200))],
        ] {
            let events = [committed(20_000, 200), read(20_100, Some(120))].into_iter().chain(others);
            finds(&with(events), "committed_offsets");
        }
    }

    #[test]
    fn committed_offset_is_lost() {
        finds(&with([committed(20_000, 200), read(20_100, None)]), "committed_offsets");
    }

    #[test]
    fn member_starts_below_committed_offset() {
        let value = Fixture::clean().final_at(SYNC, 0, 150);
        let assigned = Event::Assigned { time_ms: 20_100, reader: MEMBER, partition_key: PARTITION };
        let seen = Event::Seen { time_ms: 20_200, reader: MEMBER, partition_key: PARTITION, offset: 150, value };
        finds(&with([committed(20_000, 200), assigned, seen]), "committed_offsets");
    }

    #[test]
    fn commit_past_undelivered_records() {
        let mut fixture = with([committed(20_000, 200)]);
        fixture.unsee(MEMBER, SYNC, 0, 150);
        finds(&fixture, "committed_offsets");
    }

    #[test]
    fn overlapping_or_unknown_commits_and_reported_truncations_pass() {
        passes(&with([committed(20_000, 200), read(20_005, Some(120)), read(20_100, Some(201))]));
        let error = "timed out".to_string();
        let unknown =
            Event::CommitUnknown { start_ms: 19_000, time_ms: 20_000, partition_key: PARTITION, offset: 190, error };
        passes(&with([unknown.clone(), committed(20_010, 200), read(20_100, Some(190))]));
        // The commit can no longer take effect this much later.
        finds(&with([unknown, committed(40_000, 200), read(40_100, Some(190))]), "committed_offsets");
        let truncated_offsets = Event::PulledBack { time_ms: 20_050, partition_key: PARTITION, offset: 180 };
        passes(&with([committed(20_000, 200), truncated_offsets, read(20_100, Some(180))]));
    }
}
