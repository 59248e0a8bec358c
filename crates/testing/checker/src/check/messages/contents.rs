//! Checks that every delivered message was sent to its topic, is intact and was not rejected, and that its content and
//! offset never change.

use std::collections::BTreeMap;

use super::view::MessageView;
use crate::check::Findings;
use crate::history::Value;
use crate::history::messages::MessagePosition;

const PROPERTY: &str = "message_contents";

pub fn check(view: &MessageView, findings: &mut Findings) {
    let mut first: BTreeMap<MessagePosition, Value> = view.finals.clone();
    for (time_ms, spot, value, by) in view.given() {
        let before = *first.entry(spot).or_insert(value);
        if before != value {
            let text = format!("{by} received {value} at {time_ms} ms, but the offset holds {before}");
            findings.at_spot(PROPERTY, view, spot, text);
        }
    }
    for (spot, value) in &first {
        if view.whole.contains(&spot.topic) && !view.finals.contains_key(spot) {
            findings.at_spot(PROPERTY, view, *spot, format!("{value} was delivered and is lost"));
        }
        match view.sends.get(value) {
            Some(sends) if sends.topic != spot.topic => {
                findings.at_spot(PROPERTY, view, *spot, format!("{value} was sent to another topic"));
            }
            Some(sends) if !sends.may_exist() => {
                findings.at_spot(PROPERTY, view, *spot, format!("{value} was rejected but is stored"));
            }
            Some(_) => {}
            None => findings.at_spot(PROPERTY, view, *spot, format!("holds {value}, which was never sent")),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{NORMAL, rejected};
    use crate::check::fixture::{Fixture, finds};
    use crate::history::Value;
    use crate::history::messages::MessageEvent;

    #[test]
    fn a_changed_message() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::Delivered { value, .. } => {
                *value = Value::Foreign { digest: 3 };
                true
            }
            _ => false,
        });
        finds(&fixture, "message_contents");
    }

    #[test]
    fn delivered_message_is_lost() {
        let mut fixture = Fixture::clean();
        fixture.remove_first(|event| matches!(event, MessageEvent::FinalRecord { .. }));
        finds(&fixture, "message_contents");
    }

    #[test]
    fn unsent_or_wrong_topic_message() {
        for topic in [false, true] {
            let mut fixture = Fixture::clean();
            fixture.change_first(|event| match event {
                MessageEvent::Sent { topic: to, value, .. } if *to == NORMAL => {
                    if topic {
                        *to += 1;
                    } else {
                        *value = Value::Sent { producer: 1, sequence: 1 << 40 };
                    }
                    true
                }
                _ => false,
            });
            finds(&fixture, "message_contents");
        }
    }

    #[test]
    fn rejected_message_is_stored() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::Sent { outcome, .. } => {
                *outcome = rejected();
                true
            }
            _ => false,
        });
        finds(&fixture, "message_contents");
    }
}
