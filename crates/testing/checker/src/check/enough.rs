//! Checks that the run had enough faults and acknowledgements. Otherwise it is inconclusive.

use std::collections::BTreeSet;

use super::{Findings, View};
use crate::history::{Event, Fault, Subject};

/// The faults that last about a second, so that many rounds are expected.
pub const SHORT_FAULTS: [&str; 3] = ["kill", "kill-all", "pause"];

/// What a run of the scenario `scale` lists among its faults. Its rounds do not depend on its length.
pub const SCALE_SCENARIO: &str = "scale";
/// The longest average time per fault round if all faults are short.
pub const SHORT_FAULT_EVERY_MS: u64 = 5_000;
/// The longest average time per fault round if some faults are long.
pub const FAULT_EVERY_MS: u64 = 12_000;

/// The minimum number of rounds, however long each lasts, if the run is long enough.
const FAULTS_MIN: u64 = 3;

/// Acknowledged records per second in which the topic acknowledged anything. A run with a lower rate needs a third of it.
pub const ACKED_PER_AVAILABLE_SECOND: u64 = 100;

pub fn check(view: &View, findings: &mut Findings) {
    let run = &view.history.run;
    let load_ms = run.load_end_ms - run.load_begin_ms;
    findings.kills = rounds(view, Fault::Kill);
    findings.pauses = rounds(view, Fault::Pause);
    for fault in &view.faults {
        findings.faults.entry(fault.fault.as_str()).or_insert_with(|| rounds(view, fault.fault));
    }
    let all: BTreeSet<u32> = view.faults.iter().map(|fault| fault.round).collect();
    let are_short = run.faults.iter().all(|name| SHORT_FAULTS.contains(&name.as_str()));
    let every_ms = if are_short { SHORT_FAULT_EVERY_MS } else { FAULT_EVERY_MS };
    // On a slow machine a fault lasts longer and delays the next one.
    let required_faults = load_ms.div_ceil(every_ms).min(FAULTS_MIN).max(quiet_ms(view).div_ceil(every_ms));
    let has_pace = run.subject == Subject::Temporary
        && !run.without_faults
        && !run.faults.iter().any(|name| name == SCALE_SCENARIO);
    if has_pace && (all.len() as u64) < required_faults {
        findings.inconclusive.push(format!("only {} faults in {} s", all.len(), load_ms / 1_000));
    }
    for event in &view.history.events {
        if let Event::Acked { sent_ms: Some(sent_ms), time_ms, partition_key, .. } = event
            && *time_ms >= view.first_fault_ms()
        {
            let longest = &mut findings.topics[usize::from(partition_key.topic)].longest_wait_ms;
            *longest = (*longest).max(time_ms.saturating_sub(*sent_ms));
        }
    }
    for topic in 0..view.history.topics.len() {
        check_topic(view, findings, topic);
    }
}

/// The load time without a fault. Membership changes do not count, because they overlap other faults.
fn quiet_ms(view: &View) -> u64 {
    let run = &view.history.run;
    let faults = view.faults.iter().filter(|fault| fault.fault != Fault::Members);
    let mut times: Vec<_> = faults.map(|fault| (fault.time_ms, fault.end_ms.unwrap_or(run.load_end_ms))).collect();
    times.sort_unstable();
    let (mut quiet_ms, mut reached_ms) = (0, run.load_begin_ms);
    for (begin_ms, end_ms) in times.into_iter().chain([(run.load_end_ms, run.load_end_ms)]) {
        quiet_ms += begin_ms.min(run.load_end_ms).saturating_sub(reached_ms);
        reached_ms = reached_ms.max(end_ms);
    }
    quiet_ms
}

fn check_topic(view: &View, findings: &mut Findings, topic: usize) {
    let run = &view.history.run;
    let of_topic = &view.history.topics[topic];
    let is_commit = |event: &Event| matches!(event, Event::CommitAcked { partition_key, .. } if usize::from(partition_key.topic) == topic);
    if of_topic.has_group && !view.history.events.iter().any(is_commit) {
        findings.inconclusive.push(format!("topic {}: its consumer group has committed nothing", of_topic.name));
    }
    let mut times: Vec<u64> = view
        .acks
        .iter()
        .filter(|ack| {
            usize::from(ack.partition_key.topic) == topic && (run.load_begin_ms..run.load_end_ms).contains(&ack.time_ms)
        })
        .map(|ack| ack.time_ms)
        .collect();
    times.sort_unstable();
    let seconds: BTreeSet<u64> = times.iter().map(|time_ms| (time_ms - run.load_begin_ms) / 1_000).collect();
    let (acked, available) = (times.len() as u64, seconds.len() as u64);
    let of_rate = run.records_per_second.map_or(u64::MAX, |rate| rate.div_ceil(3).into());
    let required = ACKED_PER_AVAILABLE_SECOND.min(of_rate);
    if available == 0 || acked < available * required {
        findings.inconclusive.push(format!(
            "topic {}: {acked} records were acknowledged in {available} seconds of availability, but a run needs \
             {required} per second; the machines may be overloaded",
            of_topic.name
        ));
    }
    let mut last_ms = run.load_begin_ms;
    let longest = &mut findings.topics[topic].longest_no_ack_ms;
    for time_ms in times.into_iter().chain([run.load_end_ms]) {
        *longest = (*longest).max(time_ms - last_ms);
        last_ms = time_ms;
    }
}

/// A round counts once, however many nodes it hit.
fn rounds(view: &View, kind: Fault) -> u64 {
    let rounds: BTreeSet<u32> =
        view.faults.iter().filter(|fault| fault.fault == kind).map(|fault| fault.round).collect();
    rounds.len() as u64
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{ASYNC, Fixture, passes};
    use crate::check::{Verdict, check};
    use crate::history::{Event, Fault};

    #[test]
    fn too_few_kills() {
        let mut fixture = Fixture::clean();
        fixture.keep_kills(1);
        let findings = check(&fixture.history);
        assert_eq!(findings.verdict(), Verdict::Inconclusive, "{:?}", findings.violations);
    }

    #[test]
    fn long_fault_excuses_low_fault_count() {
        let mut fixture = Fixture::clean();
        fixture.history.run.load_end_ms = 30_000;
        fixture.fault_of_follower(10_000, Fault::Kill);
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive, "three rounds, and six were possible");
        fixture.last_fault_ends(29_000);
        passes(&fixture);
    }

    #[test]
    fn run_without_requested_faults_passes() {
        let mut fixture = Fixture::clean();
        fixture.keep_kills(0);
        fixture.history.run.without_faults = true;
        passes(&fixture);
    }

    #[test]
    fn too_few_acknowledgements() {
        let mut fixture = Fixture::clean();
        fixture.history.events.retain(|event| match event {
            Event::Acked { partition_key, offset: Some(offset), .. } => partition_key.topic != ASYNC || offset % 2 == 0,
            _ => true,
        });
        let findings = check(&fixture.history);
        assert_eq!(findings.verdict(), Verdict::Inconclusive, "{:?}", findings.violations);
        fixture.history.run.records_per_second = Some(300);
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive);
        fixture.history.run.records_per_second = Some(50);
        passes(&fixture);
    }

    #[test]
    fn a_group_that_commits_nothing() {
        let mut fixture = Fixture::clean();
        fixture
            .history
            .events
            .retain(|event| !matches!(event, Event::CommitAcked { partition_key, .. } if partition_key.topic == ASYNC));
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive);
    }

    #[test]
    fn the_longest_wait_is_that_of_one_record() {
        let mut fixture = Fixture::clean();
        fixture.acknowledge_once_more(700);
        assert_eq!(Vec::from_iter(passes(&fixture).topics.iter().map(|counts| counts.longest_wait_ms)), [0, 700]);
        fixture.keep_kills(0);
        fixture.fault_of_follower(11_000, Fault::Kill);
        assert_eq!(check(&fixture.history).topics[usize::from(ASYNC)].longest_wait_ms, 0, "before the first fault");
    }

    #[test]
    fn longest_acknowledgement_gap() {
        let mut fixture = Fixture::clean();
        fixture.history.events.retain(|event| match event {
            Event::Acked { partition_key, time_ms, .. } => {
                partition_key.topic != ASYNC || !(3_000..6_000).contains(time_ms)
            }
            _ => true,
        });
        let longest = passes(&fixture).topics[usize::from(ASYNC)].longest_no_ack_ms;
        assert!((3_000..3_020).contains(&longest), "{longest} ms");
    }
}
