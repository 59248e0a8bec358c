//! Per-topic statistics of the RocketMQ clients, for the report.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::view::MessageView;
use crate::check::Findings;
use crate::history::Value;
use crate::history::messages::{End, Form, Outcome};
use crate::history::remoting::RemotingEvent;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MessageCounts {
    /// Messages whose send was acknowledged.
    pub acked: u64,
    /// Acknowledged messages that are not stored. Half and delayed messages do not count.
    pub lost: u64,
    /// The part of `lost` that the mode allows.
    pub lost_allowed: u64,
    /// Send attempts with an unknown outcome.
    pub open: u64,
    /// Rejected send attempts.
    pub rejected: u64,
    /// Distinct messages delivered.
    pub delivered: u64,
    /// Redeliveries.
    pub redelivered: u64,
    /// Messages that a consumer acknowledged successfully.
    pub consumer_acked: u64,
    /// Transactions that were committed successfully. `checked` counts those ended after a transaction check.
    pub committed: u64,
    pub rolled_back: u64,
    pub checked: u64,
    pub delayed: u64,
    pub recalled: u64,
    /// Recalls that came too late.
    pub recalled_late: u64,
    pub dead_letters: u64,
    /// Requests for a queue lock that were granted, including renewals.
    pub locks_granted: u64,
    pub locks_rejected: u64,
    /// Acknowledged offset commits.
    pub offset_commits: u64,
    /// Acknowledged send-backs.
    pub sent_back: u64,
    /// The longest time under load without an acknowledged send.
    pub longest_no_ack_ms: u64,
    /// The longest time from the start of a send to its producer's next acknowledgement, since the first fault.
    pub longest_wait_ms: u64,
}

pub fn count(view: &MessageView, first_fault_ms: u64, findings: &mut Findings) {
    findings.messages = (0..view.topics.len() as u16).map(|topic| of_topic(view, topic, first_fault_ms)).collect();
}

fn of_topic(view: &MessageView, topic: u16, first_fault_ms: u64) -> MessageCounts {
    let mut counts = MessageCounts { longest_no_ack_ms: longest_no_ack_ms(view, topic), ..MessageCounts::default() };
    for sends in view.sends.values().filter(|sends| sends.topic == topic) {
        let is_acked = sends.acked_ms().is_some();
        counts.acked += u64::from(is_acked);
        counts.delayed += u64::from(is_acked && matches!(sends.form, Form::Delayed { .. }));
        for attempt in &sends.attempts {
            match attempt.outcome {
                Outcome::Ok => {}
                Outcome::Rejected(_) => counts.rejected += 1,
                Outcome::Open(_) => counts.open += 1,
            }
        }
    }
    for (_, deliveries) in view.deliveries_at.iter().filter(|(spot, _)| spot.topic == topic) {
        counts.delivered += 1;
        counts.redelivered += deliveries.len() as u64 - 1;
    }
    let ack_attempts = view.ack_attempts.iter().filter(|(spot, _)| spot.topic == topic);
    counts.consumer_acked =
        ack_attempts.filter(|(_, of)| of.iter().any(|ack_attempt| *ack_attempt.outcome == Outcome::Ok)).count() as u64;
    let is_in_topic = |value: &Value| view.sends.get(value).is_some_and(|sends| sends.topic == topic);
    for (_, ends) in view.ends.iter().filter(|(value, _)| is_in_topic(value)) {
        let mut transactions = BTreeSet::new();
        for ended in ends.iter().filter(|ended| *ended.outcome == Outcome::Ok) {
            if transactions.insert(ended.transaction) {
                match ended.end {
                    End::Commit => counts.committed += 1,
                    End::RollBack => counts.rolled_back += 1,
                }
                counts.checked += u64::from(ended.checked);
            }
        }
    }
    for recall in view.recalls.iter().filter(|(value, _)| is_in_topic(value)).flat_map(|(_, recalls)| recalls) {
        counts.recalled += u64::from(*recall.outcome == Outcome::Ok);
        counts.recalled_late += u64::from(matches!(recall.outcome, Outcome::Rejected(_)));
    }
    counts.dead_letters = view.dead_letters.keys().filter(|spot| spot.topic == topic).count() as u64;
    counts.longest_wait_ms = longest_wait_ms(view, topic, first_fault_ms);
    count_remoting(view, topic, &mut counts);
    counts
}

fn count_remoting(view: &MessageView, topic: u16, counts: &mut MessageCounts) {
    for (_, pulls) in view.pulls.iter().filter(|(spot, _)| spot.topic == topic) {
        counts.delivered += 1;
        counts.redelivered += pulls.len() as u64 - 1;
    }
    for event in &view.remoting {
        match **event {
            RemotingEvent::Locked { partition_key, is_granted, .. } if partition_key.topic == topic => {
                counts.locks_granted += u64::from(is_granted);
                counts.locks_rejected += u64::from(!is_granted);
            }
            RemotingEvent::Committed { partition_key, outcome: Outcome::Ok, .. } if partition_key.topic == topic => {
                counts.offset_commits += 1;
            }
            RemotingEvent::SentBack { spot, outcome: Outcome::Ok, .. } if spot.topic == topic => counts.sent_back += 1,
            _ => {}
        }
    }
}

/// Some producers retry a message, and others go on with the next one. Each has one send in flight.
fn longest_wait_ms(view: &MessageView, topic: u16, first_fault_ms: u64) -> u64 {
    let (mut longest, mut waiting_since) = (0, BTreeMap::new());
    for (value, sends) in view.sends.iter().filter(|(_, sends)| sends.topic == topic) {
        let Value::Sent { producer, .. } = *value else { continue };
        for attempt in &sends.attempts {
            // The rejection of a corrupt message is no outage.
            if matches!(attempt.outcome, Outcome::Rejected(text) if !text.starts_with("HA_NOT_AVAILABLE")) {
                continue;
            }
            let since_ms = *waiting_since.entry(producer).or_insert(attempt.start_ms);
            if attempt.time_ms >= first_fault_ms {
                longest = attempt.time_ms.saturating_sub(since_ms).max(longest);
            }
            if *attempt.outcome == Outcome::Ok {
                waiting_since.remove(&producer);
            }
        }
    }
    longest
}

fn longest_no_ack_ms(view: &MessageView, topic: u16) -> u64 {
    let load = view.run.load_begin_ms..view.run.load_end_ms;
    let acks = view.sends.values().filter(|sends| sends.topic == topic).filter_map(|sends| sends.acked_ms());
    let mut times: Vec<u64> = acks.filter(|time_ms| load.contains(time_ms)).collect();
    times.sort_unstable();
    let (mut longest, mut last) = (0, load.start);
    for time_ms in times.into_iter().chain([load.end]) {
        longest = longest.max(time_ms - last);
        last = time_ms;
    }
    longest
}
