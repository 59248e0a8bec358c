//! Checks that the run exercised each RocketMQ feature at least once and sustained a minimum send rate.

use std::collections::BTreeSet;

use super::view::MessageView;
use crate::check::Findings;
use crate::history::Subject;
use crate::history::messages::Kind;

/// Acknowledged sends per second in which the topic acknowledged any.
const ACKED_PER_AVAILABLE_SECOND: u64 = 2;

pub fn check(view: &MessageView, findings: &mut Findings) {
    for topic in 0..view.topics.len() as u16 {
        let (of_topic, counts) = (&view.topics[usize::from(topic)], &findings.messages[usize::from(topic)]);
        let load = view.run.load_begin_ms..view.run.load_end_ms;
        let acks = view.sends.values().filter(|sends| sends.topic == topic).filter_map(|sends| sends.acked_ms());
        let acks: Vec<u64> = acks.filter(|time_ms| load.contains(time_ms)).collect();
        let seconds: BTreeSet<u64> = acks.iter().map(|time_ms| time_ms / 1_000).collect();
        let (acked, available) = (acks.len() as u64, seconds.len() as u64);
        let mut missing = Vec::new();
        let has_pace = view.run.subject != Subject::Emulated;
        if available == 0 || (has_pace && acked < available * ACKED_PER_AVAILABLE_SECOND) {
            missing.push(format!("{acked} acknowledged in {available} seconds of availability"));
        }
        let mut need = |count: u64, what: &str| {
            if count == 0 {
                missing.push(format!("no {what}"));
            }
        };
        match of_topic.kind {
            Kind::Normal | Kind::Fifo | Kind::Filtered => need(counts.redelivered, "message was redelivered"),
            Kind::Delay => need(counts.recalled, "message was recalled"),
            Kind::Transaction => {
                need(counts.committed, "commit");
                need(counts.rolled_back, "rollback");
                need(counts.checked, "transaction was checked");
            }
            Kind::Letters => need(counts.dead_letters, "dead letter"),
            Kind::Remoting => {
                need(counts.locks_granted, "queue lock was granted");
                need(counts.locks_rejected, "queue lock was rejected");
                need(counts.offset_commits, "offset was committed");
                need(counts.sent_back, "message was sent back");
                // Only the other topics get half messages.
                if !of_topic.may_lose() {
                    need(counts.committed, "commit");
                    need(counts.rolled_back, "rollback");
                }
            }
        }
        let name = &of_topic.name;
        findings.inconclusive.extend(missing.into_iter().map(|missing| format!("topic {name}: {missing}")));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::Fixture;
    use crate::check::fixture::messages::NORMAL;
    use crate::check::{Verdict, check};
    use crate::history::messages::MessageEvent;
    use crate::history::remoting::RemotingEvent;

    fn is_inconclusive(fixture: &Fixture) {
        let findings = check(&fixture.history);
        assert_eq!(findings.verdict(), Verdict::Inconclusive, "{:?}", findings.violations);
    }

    #[test]
    fn too_few_acknowledgements() {
        let mut fixture = Fixture::clean();
        fixture.slow_down_sends(NORMAL);
        is_inconclusive(&fixture);
    }

    #[test]
    fn remoting_consumers_did_too_little() {
        let omissions: [fn(&RemotingEvent) -> bool; 4] = [
            |event| matches!(event, RemotingEvent::Locked { is_granted: true, .. }),
            |event| matches!(event, RemotingEvent::Locked { is_granted: false, .. }),
            |event| matches!(event, RemotingEvent::Committed { .. }),
            |event| matches!(event, RemotingEvent::SentBack { .. } | RemotingEvent::Retried { .. }),
        ];
        for is_omitted in omissions {
            let mut fixture = Fixture::with_remoting();
            fixture.remove_remoting(is_omitted);
            is_inconclusive(&fixture);
        }
    }

    #[test]
    fn no_message_was_recalled() {
        let mut fixture = Fixture::clean();
        fixture.retain_messages(|event| !matches!(event, MessageEvent::Recalled { .. }));
        let findings = check(&fixture.history);
        assert!(findings.inconclusive.iter().any(|reason| reason.contains("recalled")), "{findings:?}");
    }
}
