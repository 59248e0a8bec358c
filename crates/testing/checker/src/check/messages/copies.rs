//! Checks that each member of a broadcasting group receives exactly the stored messages.

use std::collections::BTreeSet;

use super::view::MessageView;
use crate::check::Findings;
use crate::text;

const PROPERTY: &str = "message_copies";

pub fn check(view: &MessageView, findings: &mut Findings) {
    for topic in view.whole.iter().copied() {
        for member in 0..view.topics[usize::from(topic)].broadcast_members {
            let none = Vec::new();
            let copies = view.copies.get(&(topic, member)).unwrap_or(&none);
            for (spot, value) in copies {
                let kept = view.finals.get(spot);
                if kept != Some(value) {
                    let kept = text::or(kept, "nothing");
                    let text = format!("member {member} received {value}, but the offset holds {kept}");
                    findings.at_spot(PROPERTY, view, *spot, text);
                }
            }
            let given: BTreeSet<_> = copies.iter().map(|(spot, _)| spot).collect();
            for (spot, value) in view.finals.iter().filter(|(spot, _)| spot.topic == topic) {
                if !given.contains(spot) {
                    findings.at_spot(PROPERTY, view, *spot, format!("member {member} never received {value}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{NORMAL, spot_of};
    use crate::check::fixture::{Fixture, finds};
    use crate::history::messages::MessageEvent;

    #[test]
    fn broadcast_member_misses_message() {
        let mut fixture = Fixture::clean();
        fixture.remove_first(|event| matches!(event, MessageEvent::Copied { member: 1, .. }));
        finds(&fixture, "message_copies");
    }

    #[test]
    fn broadcast_member_receives_nothing() {
        let mut fixture = Fixture::clean();
        fixture.retain_messages(|event| !matches!(event, MessageEvent::Copied { member: 0, .. }));
        finds(&fixture, "message_copies");
    }

    #[test]
    fn broadcast_delivers_wrong_message() {
        let mut fixture = Fixture::clean();
        let (of, _) = fixture.first_final(NORMAL);
        fixture.change_first(|event| match event {
            MessageEvent::Copied { spot, .. } if *spot == of => {
                spot.offset += 1;
                true
            }
            _ => false,
        });
        finds(&fixture, "message_copies");
    }

    #[test]
    fn broadcast_delivers_lost_message() {
        let mut fixture = Fixture::clean();
        let (of, _) = fixture.first_final(NORMAL);
        fixture
            .retain_messages(|event| spot_of(event) != Some(of) || !matches!(event, MessageEvent::FinalRecord { .. }));
        finds(&fixture, "message_copies");
    }
}
