//! The positions of a reader in the partitions of a topic, and their text form.
//!
//! ```text
//! 1f.0x3.s.l     partition 0 at offset 0x1f, 1 to 3 at offset 0, 4 not selected, 5 at its end
//! ```
//! A partition whose leader was missing keeps its symbolic position, so a later request resolves it.

use duolog_broker::admin::scan::Position;

/// Writes the positions of partitions 0, 1, ….
pub(super) fn encode(positions: &[Position]) -> String {
    let run = |run: &[Position]| {
        let position = match run[0] {
            Position::Skipped => "s".to_owned(),
            Position::Earliest => "o".to_owned(),
            Position::Latest => "l".to_owned(),
            Position::Time(time_ms) => format!("t{time_ms:x}"),
            Position::Offset(offset) => format!("{offset:x}"),
        };
        if run.len() == 1 { position } else { format!("{position}x{}", run.len()) }
    };
    positions.chunk_by(|a, b| a == b).map(run).collect::<Vec<_>>().join(".")
}

/// Reads the positions for a topic that now has `partitions` partitions. A reader of all partitions reads new ones from their
/// start. Returns `None` if the text is malformed or names more partitions.
pub(super) fn decode(text: &str, partitions: usize) -> Option<Vec<Position>> {
    let number = |digits: &str| i64::from_str_radix(digits, 16).ok().filter(|number| *number >= 0);
    let mut positions = Vec::new();
    for run in text.split('.').filter(|run| !run.is_empty()) {
        let (position, count) = run.split_once('x').unwrap_or((run, "1"));
        let count = count.parse::<usize>().ok().filter(|count| *count <= partitions - positions.len())?;
        let position = match (position, position.strip_prefix('t')) {
            ("s", _) => Position::Skipped,
            ("o", _) => Position::Earliest,
            ("l", _) => Position::Latest,
            (_, Some(time)) => Position::Time(number(time)?),
            (offset, None) => Position::Offset(number(offset)?),
        };
        positions.resize(positions.len() + count, position);
    }
    let added = if positions.contains(&Position::Skipped) { Position::Skipped } else { Position::Earliest };
    positions.resize(partitions, added);
    Some(positions)
}

#[cfg(test)]
mod tests {
    use super::Position::{Earliest, Latest, Offset, Skipped, Time};
    use super::*;

    #[test]
    fn cursor_keeps_positions_and_follows_new_partitions() {
        let positions = [Offset(31), Offset(0), Offset(0), Offset(14), Skipped, Latest, Earliest, Time(255)];
        assert_eq!(encode(&positions), "1f.0x2.e.s.l.o.tff");
        assert_eq!(decode(&encode(&positions), 8).unwrap(), positions);
        assert_eq!(decode("5", 2).unwrap(), [Offset(5), Earliest]);
        assert_eq!(decode("s.5", 3).unwrap(), [Skipped, Offset(5), Skipped]);
        for malformed in ["1.2.3", "0x3", "0x99999999999999999999", "-1", "t", "z", "x"] {
            assert_eq!(decode(malformed, 2), None, "{malformed}");
        }
    }
}
