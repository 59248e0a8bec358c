//! Checks that a successfully recalled message is never stored. `delays` checks that a late recall leaves the message.

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::Outcome;

const PROPERTY: &str = "message_recalls";

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (value, recalls) in &view.recalls {
        let Some(recall) = recalls.iter().find(|recall| *recall.outcome == Outcome::Ok) else { continue };
        for spot in view.spots.get(value).into_iter().flatten() {
            let text = format!("{value} was recalled at {} ms but is stored", recall.time_ms);
            findings.at_spot(PROPERTY, view, *spot, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::DELAY;
    use crate::check::fixture::{Fixture, finds};
    use crate::history::messages::{MessageEvent, Outcome};

    #[test]
    fn recalled_message_is_visible() {
        let mut fixture = Fixture::clean();
        let (_, value) = fixture.first_final(DELAY);
        fixture.push_message(MessageEvent::Recalled {
            start_ms: 100,
            time_ms: 110,
            topic: DELAY,
            value,
            outcome: Outcome::Ok,
        });
        finds(&fixture, "message_recalls");
    }

    #[test]
    fn message_lost_after_late_recall() {
        let mut fixture = Fixture::clean();
        fixture.reject_recalls();
        finds(&fixture, "message_delays");
    }
}
