//! A workload's decisions about a message. Each derives from the message's value, so all clients agree on it.

use duolog_types::fnv1a;

use crate::history::Value;
use crate::history::messages::{End, id};
use crate::history::shares::Acknowledgement;

/// A deterministic number below 100 for a value and a label.
pub fn percent(value: Value, label: &str) -> u64 {
    fnv1a(format!("{label} of {}", id(value)).as_bytes()) / 7 % 100
}

/// The resolution of a value's transaction, and whether its producer waits for a transaction check.
pub fn decided(value: Value) -> (End, bool) {
    let end = if percent(value, "end") < 60 { End::Commit } else { End::RollBack };
    (end, percent(value, "asked") < 30)
}

/// Whether a message of the letters topic is never acknowledged.
pub fn is_doomed(value: Value) -> bool {
    percent(value, "doomed") < 50
}

/// What a share consumer does with a delivery. With `None` it lets the lock expire.
pub fn acknowledgement(value: Value, delivery_count: u32) -> Option<Acknowledgement> {
    match percent(value, &format!("delivery {delivery_count}")) {
        0..55 => Some(Acknowledgement::Accept),
        55..65 => Some(Acknowledgement::Reject),
        65..95 => Some(Acknowledgement::Release),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decisions_are_distributed() {
        let values = (0..1_000).map(|sequence| Value::Sent { producer: 20_000, sequence });
        let doomed = values.filter(|value| is_doomed(*value)).count();
        assert!((400..600).contains(&doomed), "{doomed} of 1000");
    }
}
