//! Checks that no record of an idempotent producer is stored twice, in any partition.
//!
//! When a record times out in the client (`message.timeout.ms`), librdkafka raises its producer epoch and sends all outstanding records
//! again with new sequence numbers. No broker can recognize those that it has stored already. Such duplicates make the run inconclusive.
//! Every other duplicate is a violation, in particular one within a producer epoch.

use std::collections::BTreeMap;

use crate::check::{Findings, View};
use crate::history::{Event, PartitionKey, ProducerSequence, Value};

/// Where a record is stored.
type Location = (PartitionKey, i64);

/// Evidence that can explain duplicates.
#[derive(Default)]
struct Evidence {
    /// By the location of the first record: the number of records, and the identity of the first.
    batches: BTreeMap<Location, (i32, ProducerSequence)>,
    /// Per producer, when records timed out, ascending.
    timeouts_ms: BTreeMap<u32, Vec<u64>>,
    /// The period in which each record was outstanding in its client, if known.
    outstanding_ms: BTreeMap<Value, (u64, u64)>,
}

pub fn check(view: &View, findings: &mut Findings) {
    let evidence = Evidence::of(view);
    let mut copies: BTreeMap<Value, Vec<Location>> = BTreeMap::new();
    let mut resent: BTreeMap<u16, u64> = BTreeMap::new();
    for (&partition_key, records) in &view.finals {
        for &(offset, value) in records.iter().filter(|(_, value)| matches!(value, Value::Sent { .. })) {
            let (location, earlier) = ((partition_key, offset), copies.entry(value).or_default());
            // `dense` reports a repeated offset.
            if earlier.contains(&location) {
                continue;
            }
            if !earlier.is_empty() {
                findings.topics[usize::from(partition_key.topic)].duplicates += 1;
                match earlier.iter().find(|other| !evidence.is_resend(value, **other, location)) {
                    _ if view.has_acks_1(partition_key) => {}
                    Some(&other) => {
                        let text = format!(
                            "{value} is at {} and at {}",
                            evidence.describe(other),
                            evidence.describe(location)
                        );
                        findings.at("duplicates", partition_key, text);
                    }
                    None => *resent.entry(partition_key.topic).or_default() += 1,
                }
            }
            earlier.push(location);
        }
    }
    for (topic, count) in resent {
        findings.inconclusive.push(format!(
            "topic {}: {count} duplicates that the client caused. Records timed out in the client, and librdkafka then sent all \
             outstanding records again under a new producer epoch. The cluster was unavailable or too slow: repeat the run on an idle \
             machine",
            view.history.topics[usize::from(topic)].name
        ));
    }
}

impl Evidence {
    fn of(view: &View) -> Self {
        let mut evidence = Self::default();
        for event in &view.history.events {
            match *event {
                Event::FinalBatch { partition_key, offset, count, first } => {
                    evidence.batches.insert((partition_key, offset), (count, first));
                }
                Event::Acked { sent_ms, time_ms, value, .. } => {
                    evidence.outstanding_ms.insert(value, (sent_ms.unwrap_or(0), time_ms));
                }
                Event::NotAcked { time_ms, value: value @ Value::Sent { producer, .. }, timed_out, .. } => {
                    evidence.outstanding_ms.insert(value, (0, time_ms));
                    evidence.timeouts_ms.entry(producer).or_default().extend(timed_out.then_some(time_ms));
                }
                _ => {}
            }
        }
        evidence.timeouts_ms.values_mut().for_each(|times| times.sort_unstable());
        evidence
    }

    fn identity(&self, (partition_key, offset): Location) -> Option<ProducerSequence> {
        let (&(_, base_offset), &(count, first)) =
            self.batches.range((partition_key, 0)..=(partition_key, offset)).next_back()?;
        let delta = i32::try_from(offset - base_offset).ok().filter(|delta| *delta < count)?;
        Some(ProducerSequence { sequence: first.sequence.wrapping_add(delta), ..first })
    }

    /// Whether the two copies have different producer epochs, and a record of their producer timed out while this one was outstanding.
    fn is_resend(&self, value: Value, one: Location, other: Location) -> bool {
        let (Value::Sent { producer, .. }, Some(first), Some(second)) =
            (value, self.identity(one), self.identity(other))
        else {
            return false;
        };
        let (sent_ms, reported_ms) = self.outstanding_ms.get(&value).copied().unwrap_or((0, u64::MAX));
        let timeouts_ms = self.timeouts_ms.get(&producer).map_or(&[][..], Vec::as_slice);
        let next_timeout_ms = timeouts_ms.get(timeouts_ms.partition_point(|time_ms| *time_ms < sent_ms));
        one.0 == other.0
            && (first.id, first.epoch) != (second.id, second.epoch)
            && next_timeout_ms.is_some_and(|time_ms| *time_ms <= reported_ms)
    }

    fn describe(&self, location @ (partition_key, offset): Location) -> String {
        let identity = self.identity(location).map_or("batch header unknown".to_owned(), |found| found.to_string());
        format!("offset {offset} of partition {} ({identity})", partition_key.partition)
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{ASYNC, Fixture, SYNC, finds};
    use crate::check::{Verdict, check};
    use crate::history::{Event, PartitionKey, ProducerSequence, Value};

    const PARTITION: PartitionKey = PartitionKey { topic: SYNC, partition: 0 };
    /// The record at this offset was sent and acknowledged at [`OUTSTANDING_MS`].
    const OFFSET: i64 = 10;
    const OUTSTANDING_MS: u64 = 160;

    #[test]
    fn a_duplicate_in_the_same_partition() {
        for topic in [SYNC, ASYNC] {
            let mut fixture = Fixture::clean();
            fixture.append_duplicate(topic, 0, 0);
            finds(&fixture, "duplicates");
        }
    }

    #[test]
    fn a_duplicate_in_another_partition() {
        let mut fixture = Fixture::clean();
        fixture.append_duplicate(SYNC, 0, 1);
        finds(&fixture, "duplicates");
    }

    /// A record of epoch 0 is stored again with each of these epochs and sequences. Another record of a producer times out.
    fn resent(copies: &[(i16, i32)], (producer_offset, timeout_ms): (u32, u64)) -> Fixture {
        let mut fixture = Fixture::clean();
        let batch = |offset, count, (epoch, sequence)| Event::FinalBatch {
            partition_key: PARTITION,
            offset,
            count,
            first: ProducerSequence { id: 7, epoch, sequence },
        };
        let value = fixture.final_at(SYNC, 0, OFFSET);
        fixture.history.events.push(batch(OFFSET - 2, 3, (0, 0)));
        for copy in copies {
            fixture.history.events.push(batch(fixture.end(SYNC, 0), 1, *copy));
            fixture.append_final(SYNC, 0, value);
        }
        let Value::Sent { producer, .. } = value else { unreachable!("the clean history has no foreign value") };
        fixture.history.events.push(Event::NotAcked {
            time_ms: timeout_ms,
            partition_key: PARTITION,
            value: Value::Sent { producer: producer + producer_offset, sequence: 1_249 },
            error: "timed out".to_owned(),
            timed_out: true,
        });
        fixture
    }

    #[test]
    fn duplicates_after_client_timeout_are_inconclusive() {
        let findings = check(&resent(&[(1, 0), (2, 0)], (0, OUTSTANDING_MS)).history);
        assert_eq!(findings.verdict(), Verdict::Inconclusive, "{:?}", findings.violations);
        assert!(
            matches!(&findings.inconclusive[..], [reason] if reason.contains("2 duplicates that the client caused"))
        );
    }

    #[test]
    fn a_duplicate_within_a_producer_epoch_is_a_violation_despite_timeouts() {
        for copies in [&[(0, 2)][..], &[(0, 3)], &[(1, 0), (1, 0)]] {
            finds(&resent(copies, (0, OUTSTANDING_MS)), "duplicates");
        }
    }

    #[test]
    fn timeout_excuses_only_its_producers_in_flight_records() {
        for timeout in [(1, OUTSTANDING_MS), (0, OUTSTANDING_MS - 1), (0, OUTSTANDING_MS + 1)] {
            finds(&resent(&[(1, 0)], timeout), "duplicates");
        }
    }

    #[test]
    fn a_lost_record_is_a_violation_despite_timeouts() {
        let mut fixture = resent(&[(1, 0)], (0, OUTSTANDING_MS));
        fixture.remove_final(SYNC, 1, 5);
        finds(&fixture, "lost");
    }
}
