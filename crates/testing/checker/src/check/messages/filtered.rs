//! Checks that a consumer group receives only messages that match its filter.

use super::view::MessageView;
use crate::check::Findings;
use crate::history::messages::tag;

pub fn check(view: &MessageView, findings: &mut Findings) {
    for given in &view.deliveries {
        if !view.topics[usize::from(given.spot.topic)].wants(given.value) {
            let text = format!(
                "{} with {} was delivered at {} ms to a group whose filter excludes it",
                given.value,
                tag(given.value),
                given.time_ms
            );
            findings.at_spot("message_filtered", view, given.spot, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::FILTERED;
    use crate::check::fixture::{Fixture, finds};
    use crate::history::Value;
    use crate::history::messages::MessageEvent;

    #[test]
    fn delivery_does_not_match_filter() {
        let mut fixture = Fixture::clean();
        let topic = fixture.history.message_topics[usize::from(FILTERED)].clone();
        fixture.change_first(|event| match event {
            MessageEvent::Delivered { spot, value, .. } if spot.topic == FILTERED => {
                let Value::Sent { sequence, .. } = value else { return false };
                *sequence += 1;
                assert!(!topic.wants(*value));
                true
            }
            _ => false,
        });
        finds(&fixture, "message_filtered");
    }
}
