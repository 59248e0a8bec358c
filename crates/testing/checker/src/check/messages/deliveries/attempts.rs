//! Checks that delivery attempt numbers are at least 1 and increase with each redelivery.

use crate::check::Findings;
use crate::check::messages::view::MessageView;

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (spot, deliveries) in &view.deliveries_at {
        let mut before: Vec<usize> = Vec::new();
        for at in deliveries {
            let delivery = view.deliveries[*at];
            if delivery.attempt < 1 {
                let text = format!("{} was delivered with attempt {}", delivery.value, delivery.attempt);
                findings.at_spot("message_attempts", view, *spot, text);
            }
            // One receipt handle is one delivery, even if two responses contain it.
            let earlier = before.iter().map(|at| view.deliveries[*at]).find(|earlier| {
                earlier.receipt != delivery.receipt
                    && earlier.time_ms < delivery.start_ms
                    && earlier.attempt >= delivery.attempt
            });
            if let Some(earlier) = earlier {
                let text = format!(
                    "{} was delivered at {} ms as attempt {}, after attempt {} at {} ms",
                    delivery.value, delivery.time_ms, delivery.attempt, earlier.attempt, earlier.time_ms
                );
                findings.at_spot("message_attempts", view, *spot, text);
            }
            before.push(*at);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, finds};
    use crate::history::messages::MessageEvent;

    #[test]
    fn delivery_attempt_does_not_increase() {
        for wrong in [0, 1] {
            let mut fixture = Fixture::clean();
            fixture.change_first(|event| match event {
                MessageEvent::Delivered { attempt, .. } if *attempt == 2 => {
                    *attempt = wrong;
                    true
                }
                _ => false,
            });
            finds(&fixture, "message_attempts");
        }
    }
}
