//! Checks that no acknowledged message is lost. It is stored at the acknowledged offset and delivered if it matches the
//! group's filter. Each delivery ends in a possibly successful acknowledgement, a redelivery or a dead letter.
//!
//! With `async/*`, a message that no consumer saw may be lost in the window of [`crate::check::records::lost`]. A RocketMQ
//! response does not name the leader, so the fault of any node opens that window.

use super::view::MessageView;
use crate::check::Findings;
use crate::check::loss_reports::LostRecord;
use crate::check::records::lost::excuses;
use crate::check::view::FaultAt;
use crate::history::Value;
use crate::history::messages::{Form, Outcome};
use crate::text;

const PROPERTY: &str = "message_lost";

pub fn check(view: &MessageView, faults: &[FaultAt], findings: &mut Findings) {
    for (value, sends) in &view.sends {
        // Half and delayed messages have their own checkers.
        let is_visible = matches!(sends.form, Form::Plain | Form::Ordered { .. } | Form::Doomed);
        if is_visible && view.whole.contains(&sends.topic) {
            check_kept(view, faults, findings, *value);
        }
    }
    // A message may be a dead letter because the responses of all its deliveries were lost.
    for (spot, value) in view.finals.iter().filter(|(spot, _)| !view.dead_letters.contains_key(spot)) {
        match view.deliveries_at.get(spot) {
            None if view.pulls.contains_key(spot) => {}
            None if !view.topics[usize::from(spot.topic)].wants(*value) => {}
            None => findings.at_spot(PROPERTY, view, *spot, format!("{value} was never delivered")),
            Some(deliveries) if !view.may_be_acked(*spot) => {
                let last = view.deliveries[*deliveries.last().expect("an index only of deliveries")];
                let text = format!(
                    "{value} was last delivered at {} ms (attempt {}), but was neither acknowledged nor redelivered",
                    last.time_ms, last.attempt
                );
                findings.at_spot(PROPERTY, view, *spot, text);
            }
            Some(_) => {}
        }
    }
}

fn check_kept(view: &MessageView, faults: &[FaultAt], findings: &mut Findings, value: Value) {
    let sends = &view.sends[&value];
    let Some(ack) = sends.attempts.iter().find(|attempt| *attempt.outcome == Outcome::Ok) else { return };
    let acked_ms = ack.time_ms;
    let spots = view.spots.get(&value).map_or(&[][..], Vec::as_slice);
    let topic = usize::from(sends.topic);
    let may_be_lost =
        view.topics[topic].may_lose() && faults.iter().any(|fault| excuses(fault, acked_ms, fault.time_ms));
    if spots.is_empty() {
        findings.messages[topic].lost += 1;
        findings.lost.push(LostRecord {
            topic: view.topics[topic].name.clone(),
            partition: None,
            offset: ack.offset,
            value,
            by: None,
            sent_ms: ack.start_ms,
            acked_ms,
        });
        if may_be_lost && !view.given().any(|(_, _, given, _)| given == value) {
            findings.messages[topic].lost_allowed += 1;
        } else {
            findings.of_message(
                PROPERTY,
                view,
                sends.topic,
                format!("{value}, acknowledged at {acked_ms} ms, is lost"),
            );
        }
    }
    // The acknowledged copy may be lost, while that of an earlier attempt is stored.
    if may_be_lost && sends.is_open() {
        return;
    }
    for offset in sends.attempts.iter().filter_map(|attempt| attempt.offset) {
        if !spots.is_empty() && !spots.iter().any(|spot| spot.offset == offset) {
            let text =
                format!("{value} was acknowledged as offset {offset} and is at {}", text::list(spots, "no offset"));
            findings.of_message(PROPERTY, view, sends.topic, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{LETTERS, NORMAL, ORDERED, rejected, spot_of};
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::messages::{Form, MessageEvent, Outcome};
    use crate::history::{Fault, Sync, Value};

    #[test]
    fn only_asynchronous_replication_may_lose_shortly_before_a_failure() {
        let lost = |replication, fault, delay_ms: u64| {
            let mut fixture = Fixture::clean();
            fixture.history.message_topics[usize::from(NORMAL)].replication = replication;
            let (time_ms, value) = (4_000, Value::Sent { producer: 99_999, sequence: 0 });
            let (topic, form, outcome) = (NORMAL, Form::Plain, Outcome::Ok);
            fixture.push_message(MessageEvent::Sent {
                start_ms: time_ms,
                time_ms,
                topic,
                value,
                form,
                outcome,
                offset: Some(0),
            });
            fixture.fault_of_leader(time_ms + delay_ms, fault);
            fixture
        };
        let findings = passes(&lost(Sync::Async, Fault::Kill, 100));
        let counts = &findings.messages[usize::from(NORMAL)];
        assert_eq!((counts.lost, counts.lost_allowed), (1, 1));
        finds(&lost(Sync::Sync, Fault::Kill, 100), "message_lost");
        finds(&lost(Sync::Async, Fault::Stop, 100), "message_lost");
        finds(&lost(Sync::Async, Fault::Kill, 2_000), "message_lost");
    }

    #[test]
    fn lost_message() {
        for topic in [NORMAL, ORDERED, LETTERS] {
            let mut fixture = Fixture::clean();
            let (spot, _) = fixture.first_final(topic);
            fixture.retain_messages(|event| spot_of(event) != Some(spot));
            finds(&fixture, "message_lost");
        }
    }

    #[test]
    fn message_not_at_acknowledged_offset() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::Sent { offset: Some(offset), .. } => {
                *offset += 1_000;
                true
            }
            _ => false,
        });
        finds(&fixture, "message_lost");
    }

    #[test]
    fn stored_message_never_delivered() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(NORMAL);
        fixture
            .retain_messages(|event| spot_of(event) != Some(spot) || matches!(event, MessageEvent::FinalRecord { .. }));
        finds(&fixture, "message_lost");
    }

    #[test]
    fn unacked_message_never_redelivered() {
        let mut fixture = Fixture::clean();
        let (of, _) = fixture.first_final(NORMAL);
        fixture.retain_messages(|event| !matches!(event, MessageEvent::AckSent { spot, .. } if *spot == of));
        finds(&fixture, "message_lost");
    }

    #[test]
    fn rejected_ack_is_ignored() {
        let mut fixture = Fixture::clean();
        let (of, _) = fixture.first_final(NORMAL);
        fixture.change_first(|event| match event {
            MessageEvent::AckSent { spot, outcome, .. } if *spot == of => {
                *outcome = rejected();
                true
            }
            _ => false,
        });
        finds(&fixture, "message_lost");
    }
}
