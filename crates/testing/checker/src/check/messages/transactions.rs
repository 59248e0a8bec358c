//! Checks that a half message is invisible until its commit is requested, and is stored once per commit. Also checks
//! that every acknowledged half message ends, through a transaction check if the producer does not end it.
//!
//! After a leader change, the broker may store a half message twice and check each copy. The number of stored copies
//! must be between the number of successful commits and the number of possible commits.

use std::collections::BTreeSet;

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::{End, Form, Outcome};
use crate::text;

const PROPERTY: &str = "message_transactions";

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (time_ms, spot, value, by) in view.given() {
        let Some(Form::Half { .. }) = view.sends.get(&value).map(|sends| sends.form) else { continue };
        let ends = view.ends.get(&value).map_or(&[][..], Vec::as_slice);
        let commits = ends.iter().filter(|ended| ended.end == End::Commit);
        let committed_ms = commits.map(|ended| ended.start_ms).min();
        if committed_ms.is_none_or(|committed_ms| time_ms < committed_ms) {
            let commit = committed_ms.map_or("never".to_string(), |time_ms| format!("at {time_ms} ms"));
            let text = format!("{by} received {value} at {time_ms} ms; commit requested: {commit}");
            findings.at_spot(PROPERTY, view, spot, text);
        }
    }
    for (value, sends) in &view.sends {
        let Form::Half { checked, .. } = sends.form else { continue };
        let ends = view.ends.get(value).map_or(&[][..], Vec::as_slice);
        if let Some(acked_ms) = sends.acked_ms() {
            let rejected = ends.iter().find(|ended| matches!(ended.outcome, Outcome::Rejected(_)));
            if let Some(rejected) = rejected {
                let text = format!(
                    "the half message {value}, acknowledged at {acked_ms} ms, cannot be ended: its {} {} at {} ms",
                    rejected.end, rejected.outcome, rejected.start_ms
                );
                findings.of_message(PROPERTY, view, sends.topic, text);
            } else if !ends.iter().any(|ended| *ended.outcome == Outcome::Ok) {
                let cause = if checked {
                    "no transaction check arrived"
                } else {
                    "its producer got no response and no transaction check arrived"
                };
                let text = format!("the half message {value}, acknowledged at {acked_ms} ms, never ended: {cause}");
                findings.of_message(PROPERTY, view, sends.topic, text);
            }
        }
        if view.whole.contains(&sends.topic) {
            let transactions = |predicate: fn(&Outcome) -> bool| {
                let commits = ends.iter().filter(|ended| ended.end == End::Commit && predicate(ended.outcome));
                commits.map(|ended| ended.transaction).collect::<BTreeSet<_>>().len()
            };
            let least = transactions(|outcome| *outcome == Outcome::Ok);
            let most = transactions(|outcome| !matches!(outcome, Outcome::Rejected(_)));
            let spots = view.spots.get(value).map_or(&[][..], Vec::as_slice);
            if !(least..=most).contains(&spots.len()) {
                let text = format!(
                    "{value} is at {}; {least} commits succeeded, {most} may have succeeded",
                    text::list(spots, "no offset")
                );
                findings.of_message(PROPERTY, view, sends.topic, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{TRANSACTION, rejected, spot_of};
    use crate::check::fixture::{Fixture, finds};
    use crate::history::messages::{End, MessageEvent};

    #[test]
    fn committed_message_lost_or_duplicated() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(TRANSACTION);
        fixture.retain_messages(|event| spot_of(event) != Some(spot));
        finds(&fixture, "message_transactions");
        let mut fixture = Fixture::clean();
        fixture.keep_again(spot);
        finds(&fixture, "message_transactions");
    }

    #[test]
    fn rolled_back_message_is_visible() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::Ended { end, .. } if *end == End::Commit => {
                *end = End::RollBack;
                true
            }
            _ => false,
        });
        finds(&fixture, "message_transactions");
    }

    #[test]
    fn half_message_visible_to_either_protocol() {
        for by_kafka in [true, false] {
            let mut fixture = Fixture::clean();
            let (of, _) = fixture.first_final(TRANSACTION);
            fixture.move_first_sight(of, by_kafka, 0);
            finds(&fixture, "message_transactions");
        }
    }

    #[test]
    fn transaction_never_checked() {
        let mut fixture = Fixture::clean();
        fixture
            .retain_messages(|event| !matches!(event, MessageEvent::Ended { checked: true, end: End::RollBack, .. }));
        finds(&fixture, "message_transactions");
    }

    #[test]
    fn half_message_lost_by_broker() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::Ended { outcome, end: End::RollBack, .. } => {
                *outcome = rejected();
                true
            }
            _ => false,
        });
        finds(&fixture, "message_transactions");
    }
}
