//! Checks that the messages of a message group are stored and delivered in send order.
//!
//! ```text
//!   log        1 2 3 3 4        a retried send may be stored twice
//!   delivered  1 │ 2 3 3 │ 4    earlier messages are acknowledged, or precede it in the same response
//! ```
//!
//! An acknowledgement without a response may have succeeded. Delivery of a later message proves that it did, so the
//! earlier message must not be redelivered.

use std::collections::BTreeMap;

use super::view::{Delivery, MessageView};
use crate::check::Findings;
use crate::history::Value;
use crate::history::messages::{Form, MessagePosition, Outcome};
use crate::text;

const PROPERTY: &str = "message_order";

/// A stored message of a message group.
struct Stored {
    spot: MessagePosition,
    value: Value,
    /// The request time of the first acknowledgement that may have succeeded; `u64::MAX` if there is none.
    acked_at_ms: u64,
    /// The greatest `acked_at_ms` of the preceding messages.
    free_ms: u64,
    /// The request time of its last delivery.
    start_ms: u64,
    /// The greatest `start_ms` of the preceding messages.
    earlier_start_ms: u64,
}

pub fn check(view: &MessageView, findings: &mut Findings) {
    let mut last_start: BTreeMap<MessagePosition, u64> = BTreeMap::new();
    for delivery in &view.deliveries {
        let start_ms = last_start.entry(delivery.spot).or_default();
        *start_ms = delivery.start_ms.max(*start_ms);
    }
    let groups = groups(view, &last_start);
    for kept in groups.values() {
        check_log(view, findings, kept);
    }
    let mut calls: BTreeMap<u64, Vec<MessagePosition>> = BTreeMap::new();
    for delivery in &view.deliveries {
        let Some(order) = order_of(view, delivery.value) else { continue };
        let of_call = calls.entry(delivery.call).or_default();
        if let Some(kept) = groups.get(&(delivery.spot.topic, order)) {
            check_delivery(view, findings, kept, *delivery, of_call);
        }
        of_call.push(delivery.spot);
    }
}

fn order_of(view: &MessageView, value: Value) -> Option<u32> {
    match view.sends.get(&value)?.form {
        Form::Ordered { order } => Some(order),
        _ => None,
    }
}

/// The messages of each group, by their offsets.
fn groups(view: &MessageView, last_start: &BTreeMap<MessagePosition, u64>) -> BTreeMap<(u16, u32), Vec<Stored>> {
    let mut groups: BTreeMap<(u16, u32), Vec<Stored>> = BTreeMap::new();
    for (&spot, &value) in &view.finals {
        let Some(order) = order_of(view, value) else { continue };
        let ack_attempts = view.ack_attempts_at(spot).iter();
        let ack_attempts = ack_attempts.filter(|ack_attempt| !matches!(ack_attempt.outcome, Outcome::Rejected(_)));
        let acked_at_ms = ack_attempts.map(|ack_attempt| ack_attempt.start_ms).min().unwrap_or(u64::MAX);
        let kept = groups.entry((spot.topic, order)).or_default();
        let free_ms = kept.last().map_or(0, |last: &Stored| last.free_ms.max(last.acked_at_ms));
        let earlier_start_ms = kept.last().map_or(0, |last| last.earlier_start_ms.max(last.start_ms));
        let start_ms = last_start.get(&spot).copied().unwrap_or(0);
        kept.push(Stored { spot, value, acked_at_ms, free_ms, start_ms, earlier_start_ms });
    }
    groups
}

/// Checks that a message's first copy follows all earlier messages. A retried send explains a second copy.
fn check_log(view: &MessageView, findings: &mut Findings, kept: &[Stored]) {
    let mut greatest: Option<&Stored> = None;
    for (at, one) in kept.iter().enumerate() {
        if let Some(other) = kept.iter().find(|other| other.spot.partition != one.spot.partition) {
            let text = format!("{} is in the same message group as {} at {}", one.value, other.value, other.spot);
            findings.at_spot(PROPERTY, view, one.spot, text);
            return;
        }
        let is_adjacent = at.checked_sub(1).is_some_and(|before| kept[before].value == one.value);
        let is_behind = greatest.is_none_or(|greatest| greatest.value < one.value);
        let is_late_retry =
            view.sends[&one.value].is_open() && kept[..at].iter().any(|before| before.value == one.value);
        if !is_adjacent && !is_behind && !is_late_retry {
            let before =
                text::or(greatest.map(|greatest| format!("{} at {}", greatest.value, greatest.spot)), "nothing");
            findings.at_spot(PROPERTY, view, one.spot, format!("{} is stored after {before}", one.value));
        }
        // A message with an unknown send outcome may be stored at any position.
        if is_behind && view.sends[&one.value].acked_ms().is_some() {
            greatest = Some(one);
        }
    }
}

fn check_delivery(
    view: &MessageView,
    findings: &mut Findings,
    kept: &[Stored],
    delivery: Delivery,
    before_in_response: &[MessagePosition],
) {
    let Some(at) = kept.iter().position(|kept| kept.spot == delivery.spot) else { return };
    if kept[at].earlier_start_ms > delivery.time_ms {
        let comes_again =
            |earlier: &&Stored| earlier.start_ms > delivery.time_ms && !before_in_response.contains(&earlier.spot);
        if let Some(earlier) = kept[..at].iter().find(comes_again) {
            let text = format!(
                "{} was redelivered after {}, which follows it, was delivered at {} ms",
                earlier.value, delivery.value, delivery.time_ms
            );
            findings.at_spot(PROPERTY, view, earlier.spot, text);
        }
    }
    if kept[at].free_ms <= delivery.time_ms {
        return;
    }
    let blocking = kept[..at]
        .iter()
        .find(|earlier| earlier.acked_at_ms > delivery.time_ms && !before_in_response.contains(&earlier.spot));
    if let Some(earlier) = blocking {
        let text = format!(
            "{} was delivered at {} ms, though {} at offset {} was neither acknowledged nor before it in the response",
            delivery.value, delivery.time_ms, earlier.value, earlier.spot.offset
        );
        findings.at_spot(PROPERTY, view, delivery.spot, text);
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{ORDERED, open};
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::messages::MessageEvent;

    #[test]
    fn reordered_messages() {
        let mut fixture = Fixture::clean();
        let (first, second) = fixture.two_of_a_message_group();
        fixture.swap_spots(first, second);
        finds(&fixture, "message_order");
    }

    #[test]
    fn a_message_is_delivered_before_the_earlier_one_is_acknowledged() {
        let mut fixture = Fixture::clean();
        let (first, second) = fixture.two_of_a_message_group();
        let early_ms = fixture.start_ms(first) + 1;
        fixture.change_first(|event| match event {
            MessageEvent::Delivered { spot, start_ms, time_ms, .. } if *spot == second => {
                (*start_ms, *time_ms) = (early_ms, early_ms);
                true
            }
            _ => false,
        });
        finds(&fixture, "message_order");
    }

    /// The outcome of the first acknowledgement is unknown, but delivery of the second message proves it.
    #[test]
    fn redelivery_after_next_message() {
        let mut fixture = Fixture::clean();
        let (first, second) = fixture.two_of_a_message_group();
        fixture.change_first(|event| match event {
            MessageEvent::AckSent { spot, outcome, .. } if *spot == first => {
                *outcome = open();
                true
            }
            _ => false,
        });
        passes(&fixture);
        let later_ms = fixture.acked_at_ms(second) + 1;
        fixture.deliver_again(first, later_ms, later_ms + 1);
        finds(&fixture, "message_order");
    }

    #[test]
    fn messages_in_one_response_must_be_ordered() {
        for is_ordered in [true, false] {
            let mut fixture = Fixture::clean();
            let (first, second) = fixture.two_of_a_message_group();
            fixture.deliver_together(first, second, is_ordered);
            if is_ordered {
                passes(&fixture);
            } else {
                finds(&fixture, "message_order");
            }
        }
    }

    #[test]
    fn retried_send_may_be_stored_twice() {
        let mut fixture = Fixture::clean();
        let (first, _) = fixture.two_of_a_message_group();
        fixture.keep_again(first);
        finds(&fixture, "message_order");
        let value = fixture.value_at(first);
        fixture.push_message(fixture.attempt(ORDERED, value, open()));
        passes(&fixture);
    }
}
