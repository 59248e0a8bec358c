//! Checks that a delayed message is not delivered early, and is eventually stored unless it may have been recalled.
//!
//! A wrong wall clock excuses nothing.

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::{Form, Outcome};

const PROPERTY: &str = "message_delays";

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (time_ms, spot, value, by) in view.given() {
        if let Some(Form::Delayed { due_ms }) = view.sends.get(&value).map(|sends| sends.form)
            && time_ms + view.clock_error_ms() < due_ms
        {
            let text = format!("{by} received {value} at {time_ms} ms, {} ms too early", due_ms - time_ms);
            findings.at_spot(PROPERTY, view, spot, text);
        }
    }
    for (value, sends) in &view.sends {
        let Form::Delayed { due_ms } = sends.form else { continue };
        let Some(acked_ms) = sends.acked_ms() else { continue };
        let recalls = view.recalls.get(value).map_or(&[][..], Vec::as_slice);
        let may_be_recalled = recalls.iter().any(|recall| !matches!(recall.outcome, Outcome::Rejected(_)));
        if view.whole.contains(&sends.topic) && !may_be_recalled && !view.spots.contains_key(value) {
            let text = format!("{value}, acknowledged at {acked_ms} ms and due at {due_ms} ms, was never delivered");
            findings.of_message(PROPERTY, view, sends.topic, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{DELAY, spot_of};
    use crate::check::fixture::{Fixture, finds};
    use crate::history::Fault;
    use crate::history::messages::{Form, MessageEvent};

    /// Delivers the first delayed message 10 ms early. Returns its due time.
    fn deliver_early(fixture: &mut Fixture, by_kafka: bool) -> u64 {
        let (of, value) = fixture.first_final(DELAY);
        let due_ms = fixture.find_message(|event| match event {
            MessageEvent::Sent { value: sent, form: Form::Delayed { due_ms }, .. } if *sent == value => Some(*due_ms),
            _ => None,
        });
        fixture.move_first_sight(of, by_kafka, due_ms - 10);
        due_ms
    }

    #[test]
    fn delayed_message_delivered_early() {
        for by_kafka in [true, false] {
            let mut fixture = Fixture::clean();
            let due_ms = deliver_early(&mut fixture, by_kafka);
            finds(&fixture, "message_delays");
            fixture.fault_of_leader(due_ms - 50, Fault::Clock);
            finds(&fixture, "message_delays");
        }
    }

    #[test]
    fn delayed_message_never_delivered() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(DELAY);
        fixture.retain_messages(|event| spot_of(event) != Some(spot));
        finds(&fixture, "message_delays");
    }
}
