//! Checks that a partition's high watermark never decreases and is above every consumed offset.
//!
//! Queries may overlap, so a response is compared only with events whose `time_ms` precedes its `start_ms`.

use std::collections::BTreeMap;

use super::lost::may_be_unflushed;
use crate::check::{Findings, View};
use crate::history::{Event, PartitionKey, WatermarkSource};

/// A response or a read that is a lower bound for later responses.
struct LowerBound {
    time_ms: u64,
    offset: i64,
    how: &'static str,
}

struct WatermarkResponse {
    start_ms: u64,
    offset: i64,
}

pub fn check(view: &View, findings: &mut Findings) {
    let mut sequences: BTreeMap<(WatermarkSource, PartitionKey), (Vec<LowerBound>, Vec<WatermarkResponse>)> =
        BTreeMap::new();
    for event in &view.history.events {
        match *event {
            Event::HighWatermark { start_ms, time_ms, source, partition_key, offset } => {
                let (known, responses) = sequences.entry((source, partition_key)).or_default();
                known.push(LowerBound { time_ms, offset, how: "was reported" });
                responses.push(WatermarkResponse { start_ms, offset });
            }
            Event::Seen { time_ms, partition_key, offset, .. } => {
                let (known, _) = sequences.entry((WatermarkSource::Leader, partition_key)).or_default();
                known.push(LowerBound { time_ms, offset: offset + 1, how: "follows from a read" });
            }
            _ => {}
        }
    }
    for ((source, partition_key), (mut known, responses)) in sequences {
        known.retain(|bound| !may_be_unflushed(view, partition_key, bound.time_ms));
        check_sequence(findings, source, partition_key, known, responses);
    }
}

fn check_sequence(
    findings: &mut Findings,
    source: WatermarkSource,
    partition_key: PartitionKey,
    mut known: Vec<LowerBound>,
    mut responses: Vec<WatermarkResponse>,
) {
    known.sort_by_key(|known| known.time_ms);
    responses.sort_by_key(|response| response.start_ms);
    let mut known = known.into_iter().peekable();
    let mut greatest: Option<LowerBound> = None;
    for WatermarkResponse { start_ms, offset } in responses {
        while let Some(next) = known.next_if(|next| next.time_ms < start_ms) {
            if greatest.as_ref().is_none_or(|greatest| next.offset > greatest.offset) {
                greatest = Some(next);
            }
        }
        if let Some(before) = greatest.as_ref().filter(|before| before.offset > offset) {
            let text = format!(
                "{source} returned {offset} for a query at {start_ms} ms, though {} {} at {} ms",
                before.offset, before.how, before.time_ms
            );
            findings.at("high_watermark", partition_key, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, SYNC, finds, passes};
    use crate::history::WatermarkSource::{Leader, Node};

    #[test]
    fn high_watermark_decreases() {
        for source in [Leader, Node { node: 1, incarnation: 0 }] {
            let mut fixture = Fixture::clean();
            fixture.watermark(source, SYNC, 0, 1_000, 1_010, 3);
            fixture.watermark(source, SYNC, 0, 1_020, 1_030, 2);
            finds(&fixture, "high_watermark");
        }
    }

    #[test]
    fn high_watermark_below_consumed_record() {
        let mut fixture = Fixture::clean();
        fixture.watermark(Leader, SYNC, 0, 90_000, 90_010, 1);
        finds(&fixture, "high_watermark");
    }

    #[test]
    fn overlapping_queries_and_restarted_follower_pass() {
        let mut fixture = Fixture::clean();
        fixture.watermark(Leader, SYNC, 0, 10, 1_010, 3);
        fixture.watermark(Leader, SYNC, 0, 5, 1_030, 0);
        fixture.watermark(Node { node: 1, incarnation: 0 }, SYNC, 0, 1_000, 1_010, 3);
        fixture.watermark(Node { node: 1, incarnation: 1 }, SYNC, 0, 1_020, 1_030, 0);
        passes(&fixture);
    }
}
