//! Checks that the faults of a deployment have happened. Its commands set the pace, so each fault is required only once.

use super::{Findings, View};
use crate::history::Event;

pub fn check(view: &View, findings: &mut Findings) {
    let mut observed = 0;
    for event in &view.history.events {
        match event {
            Event::Inconclusive { reason } => findings.inconclusive.push(reason.clone()),
            Event::FaultObserved { .. } => observed += 1,
            _ => {}
        }
    }
    let run = &view.history.run;
    let required = view.faults.len().max(run.faults.len());
    if !run.subject.is_temporary() && observed < required {
        findings.inconclusive.push(format!("only {observed} of {required} faults were seen to have their effect"));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{ASYNC, Fixture, SYNC, finds, passes};
    use crate::check::{Verdict, check};
    use crate::history::{Event, Fault, Subject};

    fn without_faults(subject: Subject) -> Fixture {
        let mut fixture = Fixture::clean();
        fixture.keep_kills(0);
        fixture.history.run.subject = subject;
        fixture
    }

    #[test]
    fn only_a_run_whose_faults_were_all_observed_passes() {
        let mut fixture = without_faults(Subject::Deployment);
        fixture.history.run.faults = vec!["kill".to_owned()];
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive);
        fixture.fault_of_leader(1_000, Fault::Kill);
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive);
        fixture.history.events.push(Event::FaultObserved { time_ms: 1_100, node: 0 });
        passes(&fixture);
        fixture.history.events.push(Event::Inconclusive { reason: "the undo command failed".to_owned() });
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive);
        fixture.lose_last_unseen(SYNC);
        finds(&fixture, "lost");
    }

    #[test]
    fn a_slow_command_excuses_a_loss_only_until_its_effect() {
        for (delay_ms, verdict) in
            [(Some(3_000), Verdict::Passed), (Some(1_000), Verdict::Violated), (None, Verdict::Inconclusive)]
        {
            let mut fixture = without_faults(Subject::Deployment);
            let begin_ms = fixture.lose_last_unseen(ASYNC).time_ms - 3_000;
            fixture.fault_of_leader(begin_ms, Fault::Pause);
            fixture.last_fault_ends(begin_ms + 4_000);
            fixture.history.events.extend(delay_ms.map(|ms| Event::FaultObserved { time_ms: begin_ms + ms, node: 0 }));
            assert_eq!(check(&fixture.history).verdict(), verdict);
        }
    }

    #[test]
    fn only_acks_1_may_lose_and_repeat_records() {
        let damaged = |subject, topic| {
            let mut fixture = without_faults(subject);
            fixture.lose_last_unseen(topic);
            fixture.append_duplicate(topic, 1, 1);
            fixture
        };
        let counts = &passes(&damaged(Subject::PlainKafka, ASYNC)).topics[usize::from(ASYNC)];
        assert_eq!((counts.lost_allowed, counts.duplicates), (1, 1));
        for fixture in [damaged(Subject::PlainKafka, SYNC), damaged(Subject::Deployment, ASYNC)] {
            finds(&fixture, "lost");
            finds(&fixture, "duplicates");
        }
        let mut fixture = without_faults(Subject::PlainKafka);
        fixture.lose_last_seen(ASYNC);
        finds(&fixture, "lost");
    }
}
