//! Checks that a message is stored in the queue that its producer chose, and that consumers read each queue in order,
//! skip nothing and find their committed offsets.
//!
//! A holder of a queue lock has the same guarantees as a member of a Kafka group. So its events are translated for the
//! checkers of those members.

use crate::check::messages::view::MessageView;
use crate::check::records::read_order;
use crate::check::{Findings, View, committed_offsets};
use crate::history::messages::{Form, Kind, Outcome};
use crate::history::remoting::RemotingEvent;
use crate::history::{Event, History, PartitionKey};

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (spot, value) in
        view.finals.iter().filter(|(spot, _)| view.topics[usize::from(spot.topic)].kind == Kind::Remoting)
    {
        if let Some(Form::Ordered { order }) = view.sends.get(value).map(|sends| sends.form)
            && order.cast_signed() != spot.partition
        {
            findings.at_spot(
                "chosen_queue",
                view,
                *spot,
                format!("{value} was sent to the queue of partition {order}"),
            );
        }
    }
    let events = view.remoting.iter().flat_map(|event| as_member(event)).collect();
    let history = History { run: view.run.clone(), topics: Vec::new(), message_topics: Vec::new(), events };
    let (members, mut found) = (View::new(&history), Findings::default());
    read_order::check(&members, &mut found);
    committed_offsets::check(&members, &mut found);
    for violation in found.violations {
        let topic = violation.topic.expect("both checkers name a partition");
        findings.of_message(violation.property, view, topic, violation.text);
    }
}

fn as_member(event: &RemotingEvent) -> Vec<Event> {
    match *event {
        RemotingEvent::Resumed { start_ms, time_ms, reader, partition_key, offset } => vec![
            Event::Assigned { time_ms: start_ms, reader, partition_key },
            Event::CommittedRead { start_ms, time_ms, partition_key, offset },
        ],
        RemotingEvent::Pulled { time_ms, reader, spot, value } => {
            let partition_key = PartitionKey { topic: spot.topic, partition: spot.partition };
            vec![Event::Seen { time_ms, reader, partition_key, offset: spot.offset, value }]
        }
        RemotingEvent::Committed { start_ms, time_ms, partition_key, offset, outcome: Outcome::Ok } => {
            vec![Event::CommitAcked { start_ms, time_ms, partition_key, offset }]
        }
        RemotingEvent::Committed { start_ms, time_ms, partition_key, offset, outcome: Outcome::Open(ref error) } => {
            vec![Event::CommitUnknown { start_ms, time_ms, partition_key, offset, error: error.clone() }]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::open;
    use crate::check::fixture::remoting::{COUNT, PARTITION, REMOTING};
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::Value;
    use crate::history::messages::{Form, MessageEvent};
    use crate::history::remoting::RemotingEvent;

    fn resumed(offset: Option<i64>) -> RemotingEvent {
        RemotingEvent::Resumed { start_ms: 9_000, time_ms: 9_010, reader: 1, partition_key: PARTITION, offset }
    }

    #[test]
    fn message_in_another_queue() {
        let mut fixture = Fixture::with_remoting();
        fixture.change_first(|event| match event {
            MessageEvent::Sent { topic: REMOTING, form, .. } => {
                *form = Form::Ordered { order: 1 };
                true
            }
            _ => false,
        });
        finds(&fixture, "chosen_queue");
    }

    #[test]
    fn skipped_message() {
        let mut fixture = Fixture::with_remoting();
        fixture.remove_remoting(|event| matches!(event, RemotingEvent::Pulled { spot, .. } if spot.offset == 3));
        for property in ["read_order", "committed_offsets", "message_lost"] {
            finds(&fixture, property);
        }
    }

    #[test]
    fn pull_differs_from_final_read() {
        let mut fixture = Fixture::with_remoting();
        fixture.change_first(|event| match event {
            MessageEvent::Remoting(RemotingEvent::Pulled { value, .. }) => {
                *value = Value::Foreign { digest: 9 };
                true
            }
            _ => false,
        });
        finds(&fixture, "message_contents");
    }

    #[test]
    fn committed_offset_decreases_or_is_lost() {
        for offset in [Some(COUNT - 1), None] {
            let mut fixture = Fixture::with_remoting();
            fixture.push_remoting(resumed(offset));
            finds(&fixture, "committed_offsets");
        }
    }

    #[test]
    fn commit_with_unknown_outcome_may_arrive_late() {
        let mut fixture = Fixture::with_remoting();
        let (partition_key, outcome) = (PARTITION, open());
        fixture.push_remoting(RemotingEvent::Committed {
            start_ms: 300,
            time_ms: 400,
            partition_key,
            offset: 2,
            outcome,
        });
        fixture.push_remoting(resumed(Some(2)));
        passes(&fixture);
    }
}
