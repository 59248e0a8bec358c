//! Checks that a message arrives in the retry topic if its send-back was acknowledged, and that no other message does.
//!
//! A send-back with an unknown outcome may arrive or not. One that is repeated may arrive twice.

use std::collections::BTreeSet;

use crate::check::Findings;
use crate::check::messages::view::MessageView;
use crate::history::messages::Outcome;
use crate::history::remoting::RemotingEvent;

const PROPERTY: &str = "message_retries";

pub fn check(view: &MessageView, findings: &mut Findings) {
    let (mut requested, mut arrived) = (BTreeSet::new(), BTreeSet::new());
    for event in &view.remoting {
        if let RemotingEvent::SentBack { spot, value, .. } = **event {
            requested.insert((spot.topic, value));
        } else if let RemotingEvent::Retried { topic, value, .. } = **event {
            arrived.insert((topic, value));
        }
    }
    for event in &view.remoting {
        if let RemotingEvent::SentBack { time_ms, spot, value, outcome: Outcome::Ok } = **event
            && !arrived.contains(&(spot.topic, value))
        {
            let text = format!("{value}, sent back at {time_ms} ms, never arrived in the retry topic");
            findings.at_spot(PROPERTY, view, spot, text);
        }
    }
    for (topic, value) in arrived.difference(&requested) {
        findings.of_message(PROPERTY, view, *topic, format!("{value} is in the retry topic, but was never sent back"));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::open;
    use crate::check::fixture::remoting::REMOTING;
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::remoting::RemotingEvent;

    #[test]
    fn retry_is_lost_or_was_never_requested() {
        let mut fixture = Fixture::with_remoting();
        fixture.remove_remoting(|event| matches!(event, RemotingEvent::Retried { .. }));
        finds(&fixture, "message_retries");
        let mut fixture = Fixture::with_remoting();
        fixture.remove_remoting(|event| matches!(event, RemotingEvent::SentBack { .. }));
        finds(&fixture, "message_retries");
    }

    #[test]
    fn send_back_with_unknown_outcome_may_arrive_or_not() {
        let mut fixture = Fixture::with_remoting();
        let (spot, value) = fixture.first_final(REMOTING);
        fixture.push_remoting(RemotingEvent::SentBack { time_ms: 50, spot, value, outcome: open() });
        passes(&fixture);
        fixture.push_remoting(RemotingEvent::Retried { time_ms: 1_050, topic: REMOTING, value });
        passes(&fixture);
    }
}
