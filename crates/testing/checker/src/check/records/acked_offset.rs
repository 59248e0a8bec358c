//! Checks that an acknowledged offset holds exactly the record that was sent.
//!
//! This finds a record at the wrong offset, in every mode. `lost` finds missing records.

use crate::check::{Findings, View};
use crate::text;

pub fn check(view: &View, findings: &mut Findings) {
    for ack in &view.acks {
        let Some(offset) = ack.offset else { continue };
        if !view.is_in_final(ack.partition_key, ack.value) {
            continue;
        }
        let found = view.final_value(ack.partition_key, offset);
        if found != Some(ack.value) {
            let text = format!(
                "{} was acknowledged as offset {offset}, which holds {}",
                ack.value,
                text::or(found, "nothing")
            );
            findings.at("acked_offset", ack.partition_key, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{ASYNC, Fixture, SYNC, finds};

    #[test]
    fn record_not_at_acknowledged_offset() {
        for topic in [SYNC, ASYNC] {
            let mut fixture = Fixture::clean();
            fixture.swap_two_acked_offsets(topic);
            finds(&fixture, "acked_offset");
        }
    }
}
