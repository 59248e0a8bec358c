//! Checks that a delayed message is not delivered early, and is eventually stored unless it may have been recalled.
//!
//! Early delivery is allowed if a node's clock was wrong after the send, because a visible message stays visible.

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::{Form, Outcome};

const PROPERTY: &str = "message_delays";

/// The broker and the history round to milliseconds on different clocks.
const ROUNDING_MS: u64 = 2;

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (time_ms, spot, value, by) in view.given() {
        if let Some((Form::Delayed { due_ms }, sent_ms)) =
            view.sends.get(&value).map(|sends| (sends.form, sends.first_ms()))
            && time_ms + ROUNDING_MS < due_ms
            && !view.clock_may_be_wrong_within(sent_ms.min(time_ms)..=time_ms)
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
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::Fault;
    use crate::history::messages::{Form, MessageEvent};

    /// Delivers the first delayed message 10 ms early. Returns its send time and due time.
    fn deliver_early(fixture: &mut Fixture, by_kafka: bool) -> (u64, u64) {
        let (of, value) = fixture.first_final(DELAY);
        let (sent_ms, due_ms) = fixture.find_message(|event| match event {
            MessageEvent::Sent { value: sent, time_ms, form: Form::Delayed { due_ms }, .. } if *sent == value => {
                Some((*time_ms, *due_ms))
            }
            _ => None,
        });
        fixture.move_first_sight(of, by_kafka, due_ms - 10);
        (sent_ms, due_ms)
    }

    #[test]
    fn delayed_message_delivered_early() {
        for by_kafka in [true, false] {
            let mut fixture = Fixture::clean();
            let (_, due_ms) = deliver_early(&mut fixture, by_kafka);
            finds(&fixture, "message_delays");
            fixture.fault_of_leader(due_ms - 50, Fault::Clock);
            passes(&fixture);
        }
    }

    #[test]
    fn message_made_visible_by_clock_skew_stays_visible() {
        let clock_wrong_from = |choose: fn((u64, u64)) -> u64| {
            let mut fixture = Fixture::clean();
            let begin_ms = choose(deliver_early(&mut fixture, false));
            fixture.fault_of_leader(begin_ms, Fault::Clock);
            fixture
        };
        passes(&clock_wrong_from(|(sent_ms, _)| sent_ms));
        finds(&clock_wrong_from(|(_, due_ms)| due_ms), "message_delays");
    }

    #[test]
    fn delayed_message_never_delivered() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(DELAY);
        fixture.retain_messages(|event| spot_of(event) != Some(spot));
        finds(&fixture, "message_delays");
    }
}
