//! Checks that after the faults all messages are delivered and all transactions end in time, and all topics are
//! readable.

use super::view::MessageView;
use crate::check::Findings;

const PROPERTY: &str = "message_liveness";

pub fn check(view: &MessageView, findings: &mut Findings) {
    match view.drained {
        Some((_, 0)) => {}
        Some((waited_ms, owed)) => {
            let text = format!("{owed} messages or transactions are outstanding {waited_ms} ms after the faults ended");
            findings.of_cluster(PROPERTY, text);
        }
        None => findings.of_cluster(PROPERTY, "the history has no result of the drain phase".to_string()),
    }
    for topic in (0..view.topics.len() as u16).filter(|topic| !view.whole.contains(topic)) {
        findings.of_message(PROPERTY, view, topic, "could not be read to its end".to_string());
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, finds};
    use crate::history::messages::MessageEvent;

    #[test]
    fn backlog_remains_after_drain() {
        let mut fixture = Fixture::clean();
        fixture.push_message(MessageEvent::Drained { waited_ms: 60_000, owed: 1 });
        finds(&fixture, "message_liveness");
    }

    #[test]
    fn missing_drain_result() {
        let mut fixture = Fixture::clean();
        fixture.retain_messages(|event| !matches!(event, MessageEvent::Drained { .. }));
        finds(&fixture, "message_liveness");
    }

    #[test]
    fn a_topic_that_cannot_be_read() {
        let mut fixture = Fixture::clean();
        fixture.change_first(|event| match event {
            MessageEvent::FinalEnd { read_all, .. } => {
                *read_all = false;
                true
            }
            _ => false,
        });
        finds(&fixture, "message_liveness");
    }
}
