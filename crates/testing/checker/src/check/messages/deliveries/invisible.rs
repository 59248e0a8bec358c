//! Checks that a delivered message is not redelivered within its invisible time, as last changed by its consumer.
//! A wrong wall clock excuses nothing. Only guests may be early: by the error of their clocks, and across a fault.
//!
//! The broker delivers between request and response. The time is therefore measured from the request of the earlier
//! delivery or change to the response of the later delivery. A change with an unknown outcome allows both times.

use crate::check::Findings;
use crate::check::messages::view::{Delivery, MessageView, ROUNDING_MS};
use crate::check::view::{View, overlap};
use crate::history::messages::Outcome;

pub fn check(view: &MessageView, records: &View, findings: &mut Findings) {
    let impairments = Vec::from_iter(records.faults.iter().map(|fault| records.until_healthy(fault)));
    for (spot, deliveries) in &view.deliveries_at {
        let mut ordered: Vec<_> = deliveries.iter().map(|at| view.deliveries[*at]).collect();
        ordered.sort_by_key(|delivery| (delivery.attempt, delivery.time_ms));
        for pair in ordered.windows(2) {
            let (first, second) = (pair[0], pair[1]);
            let until_ms = until_ms(view, &first);
            // After a boot or a change of leader, another clock ends the invisible time than the one that began it.
            let has_fault = impairments.iter().any(|period| overlap(period, &(first.start_ms..second.time_ms)));
            let margin_ms = if has_fault { view.clock_error_ms() } else { ROUNDING_MS };
            if first.receipt != second.receipt && second.time_ms + margin_ms < until_ms {
                let text = format!(
                    "{} was delivered at {} ms (attempt {}) and at {} ms (attempt {}), though invisible until {until_ms} ms",
                    first.value, first.time_ms, first.attempt, second.time_ms, second.attempt
                );
                findings.at_spot("message_invisible", view, *spot, text);
            }
        }
    }
}

/// Returns the time until which the message was certainly invisible.
fn until_ms(view: &MessageView, delivery: &Delivery) -> u64 {
    let mut until_ms = delivery.start_ms + delivery.invisible_ms;
    let mut receipt = delivery.receipt;
    for moved in view.moves.get(&delivery.spot).into_iter().flatten() {
        let moved_ms = moved.start_ms + moved.invisible_ms;
        match moved.outcome {
            _ if moved.receipt != receipt => {}
            Outcome::Ok => {
                until_ms = moved_ms;
                receipt = moved.next.unwrap_or(receipt);
            }
            Outcome::Open(_) => until_ms = until_ms.min(moved_ms),
            Outcome::Rejected(_) => {}
        }
    }
    until_ms
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::{INVISIBLE_MS, NORMAL};
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::messages::Outcome;
    use crate::history::{Fault, Subject};

    #[test]
    fn concurrent_delivery_to_two_consumers() {
        for (later_ms, is_early) in [(INVISIBLE_MS / 2, true), (INVISIBLE_MS, false)] {
            let mut fixture = Fixture::clean();
            let (spot, _) = fixture.first_final(NORMAL);
            let start_ms = fixture.start_ms(spot);
            fixture.deliver_again(spot, start_ms, start_ms + later_ms);
            if is_early {
                finds(&fixture, "message_invisible");
                fixture.fault_of_leader(start_ms + later_ms - 10, Fault::Clock);
                finds(&fixture, "message_invisible");
            } else {
                passes(&fixture);
            }
        }
    }

    #[test]
    fn only_guests_may_be_early_and_only_across_a_fault() {
        for (subject, has_fault, early_ms, is_early) in [
            (Subject::Temporary, true, 15, true),
            (Subject::Emulated, false, 15, true),
            (Subject::Emulated, true, 15, false),
            (Subject::Emulated, true, 1_001, true),
        ] {
            let mut fixture = Fixture::clean();
            fixture.history.run.subject = subject;
            let (spot, _) = fixture.first_final(NORMAL);
            let start_ms = fixture.start_ms(spot);
            fixture.move_first(spot, 1_500, Outcome::Ok);
            fixture.deliver_again(spot, start_ms, start_ms + 1_500 - early_ms);
            if has_fault {
                fixture.fault_of_leader(start_ms + 100, Fault::Kill);
            }
            if is_early {
                finds(&fixture, "message_invisible");
            } else {
                passes(&fixture);
            }
        }
    }

    #[test]
    fn a_changed_invisible_time() {
        let (longer_ms, shorter_ms) = (3 * INVISIBLE_MS, INVISIBLE_MS / 4);
        let open = || Outcome::Open("no response".to_string());
        let rejected = || Outcome::Rejected("a bad receipt".to_string());
        for (moved_to_ms, outcome, later_ms, is_early) in [
            (longer_ms, Outcome::Ok, 2 * INVISIBLE_MS, true),
            (longer_ms, Outcome::Ok, longer_ms + 10, false),
            (shorter_ms, Outcome::Ok, shorter_ms + 10, false),
            (shorter_ms, Outcome::Ok, shorter_ms / 2, true),
            (shorter_ms, open(), shorter_ms + 10, false),
            (longer_ms, open(), 2 * INVISIBLE_MS, false),
            (shorter_ms, rejected(), shorter_ms + 10, true),
            (longer_ms, rejected(), 2 * INVISIBLE_MS, false),
        ] {
            let mut fixture = Fixture::clean();
            let (spot, _) = fixture.first_final(NORMAL);
            let start_ms = fixture.start_ms(spot);
            fixture.move_first(spot, moved_to_ms, outcome.clone());
            fixture.deliver_again(spot, start_ms, start_ms + later_ms);
            if is_early {
                finds(&fixture, "message_invisible");
            } else {
                passes(&fixture);
            }
        }
    }
}
