//! Checks that a receive request sent after a successful acknowledgement never delivers the message again. Also checks
//! that only the newest receipt handle is valid, so a slow consumer cannot acknowledge another consumer's delivery.

use crate::check::Findings;
use crate::check::messages::view::{Delivery, MessageView};
use crate::history::messages::{MessagePosition, Outcome};

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (spot, deliveries) in &view.deliveries_at {
        check_receipts(view, *spot, deliveries, findings);
        let oks = view.ack_attempts_at(*spot).iter().filter(|ack_attempt| *ack_attempt.outcome == Outcome::Ok);
        let Some(acked_at_ms) = oks.map(|ack_attempt| ack_attempt.time_ms).min() else { continue };
        for delivery in deliveries.iter().map(|at| view.deliveries[*at]) {
            if delivery.start_ms > acked_at_ms {
                let text = format!(
                    "{} was delivered at {} ms (attempt {}, requested at {} ms), though acknowledged at {acked_at_ms} ms",
                    delivery.value, delivery.time_ms, delivery.attempt, delivery.start_ms
                );
                findings.at_spot("message_after_ack", view, *spot, text);
            }
        }
    }
}

fn check_receipts(view: &MessageView, spot: MessagePosition, deliveries: &[usize], findings: &mut Findings) {
    for ack_attempt in view.ack_attempts_at(spot).iter().filter(|ack_attempt| *ack_attempt.outcome == Outcome::Ok) {
        let all = || deliveries.iter().map(|at| view.deliveries[*at]);
        // A delivery whose invisible time was changed has a new receipt handle.
        let Some(own) = all().find(|delivery| delivery.receipt == ack_attempt.receipt) else { continue };
        let is_newer = |delivery: &Delivery| delivery.attempt > own.attempt && delivery.time_ms < ack_attempt.start_ms;
        if let Some(newer) = all().find(is_newer) {
            let text = format!(
                "{} was acknowledged at {} ms with the receipt handle of attempt {}, though attempt {} was delivered at {} ms",
                own.value, ack_attempt.time_ms, own.attempt, newer.attempt, newer.time_ms
            );
            findings.at_spot("message_after_ack", view, spot, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::messages::NORMAL;
    use crate::check::fixture::{Fixture, finds, passes};

    #[test]
    fn a_delivery_after_the_acknowledgement() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(NORMAL);
        let acked_at_ms = fixture.acked_at_ms(spot);
        fixture.deliver_again(spot, acked_at_ms + 20_000, acked_at_ms + 20_010);
        finds(&fixture, "message_after_ack");
    }

    #[test]
    fn ack_with_stale_receipt_handle() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(NORMAL);
        fixture.deliver_again(spot, 0, 1);
        finds(&fixture, "message_after_ack");
    }

    #[test]
    fn receive_started_before_ack_response_passes() {
        let mut fixture = Fixture::clean();
        let (spot, _) = fixture.first_final(NORMAL);
        let acked_at_ms = fixture.acked_at_ms(spot);
        fixture.deliver_again(spot, acked_at_ms, acked_at_ms + 20_000);
        passes(&fixture);
    }
}
