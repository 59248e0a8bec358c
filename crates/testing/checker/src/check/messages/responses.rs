//! Reports the responses that a client has found wrong, such as the rejection of a valid message.

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::MessageEvent;
use crate::history::{Event, History};

pub fn check(history: &History, view: &MessageView, findings: &mut Findings) {
    for event in &history.events {
        if let Event::Message(MessageEvent::WrongResponse { time_ms, topic, text }) = event {
            findings.of_message("message_responses", view, *topic, format!("at {time_ms} ms, {text}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, finds};
    use crate::history::messages::MessageEvent;

    #[test]
    fn wrong_response_is_a_violation() {
        let mut fixture = Fixture::clean();
        fixture.push_message(MessageEvent::WrongResponse { time_ms: 1, topic: 0, text: "it was rejected".to_owned() });
        finds(&fixture, "message_responses");
    }
}
