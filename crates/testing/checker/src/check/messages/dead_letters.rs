//! Checks that unacknowledged messages become dead letters with the same content, and that acknowledged ones do not.

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::{Form, Outcome};
use crate::text;

const PROPERTY: &str = "message_dead_letters";

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (value, sends) in view.sends.iter().filter(|(_, sends)| sends.form == Form::Doomed) {
        let spots = view.spots.get(value).map_or(&[][..], Vec::as_slice);
        for spot in spots.iter().filter(|spot| !view.dead_letters.contains_key(spot)) {
            let deliveries = view.deliveries_at.get(spot).map_or(0, Vec::len);
            let text = format!("{value}, delivered {deliveries} times and never acknowledged, is not a dead letter");
            findings.at_spot(PROPERTY, view, *spot, text);
        }
        if spots.is_empty() && sends.acked_ms().is_some() && !view.dead_letters.values().any(|letter| letter == value) {
            findings.of_message(PROPERTY, view, sends.topic, format!("{value} is not a dead letter"));
        }
    }
    for (spot, letter) in &view.dead_letters {
        if view.whole.contains(&spot.topic) && view.finals.get(spot) != Some(letter) {
            let stored = text::or(view.finals.get(spot), "nothing");
            let text = format!("the dead letter {letter} names this offset as its origin, where {stored} is stored");
            findings.at_spot(PROPERTY, view, *spot, text);
        }
        if let Some(ack_attempt) =
            view.ack_attempts_at(*spot).iter().find(|ack_attempt| *ack_attempt.outcome == Outcome::Ok)
        {
            let text = format!("{letter} was acknowledged at {} ms and is a dead letter", ack_attempt.time_ms);
            findings.at_spot(PROPERTY, view, *spot, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::LETTERS;
    use crate::check::fixture::{Fixture, finds};
    use crate::history::Value;
    use crate::history::messages::{MessageEvent, Outcome};

    #[test]
    fn message_lost_instead_of_dead_lettered() {
        let mut fixture = Fixture::clean();
        fixture.remove_first(|event| matches!(event, MessageEvent::DeadLetter { .. }));
        finds(&fixture, "message_dead_letters");
    }

    #[test]
    fn dead_letter_contents_differ() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::DeadLetter { value, .. } => {
                *value = Value::Foreign { digest: 1 };
                true
            }
            _ => false,
        });
        finds(&fixture, "message_dead_letters");
    }

    #[test]
    fn acked_message_is_dead_lettered() {
        let mut fixture = Fixture::clean();
        let spot = fixture.find_message(|event| match event {
            MessageEvent::AckSent { spot, outcome: Outcome::Ok, .. } if spot.topic == LETTERS => Some(*spot),
            _ => None,
        });
        let value = fixture.value_at(spot);
        fixture.push_message(MessageEvent::DeadLetter { origin: spot, value });
        finds(&fixture, "message_dead_letters");
    }
}
