//! Formatting of values in reports and error messages, which never use Rust's debug format.

use std::fmt::{self, Display};

use crate::history::messages::{End, MessagePosition, Outcome};
use crate::history::{ProducerSequence, Value, WatermarkSource};

/// The value, or `absent` if there is none.
pub fn or(value: Option<impl Display>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

/// The values separated by commas, or `empty` if there are none.
pub fn list(values: &[impl Display], empty: &str) -> String {
    let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
    if texts.is_empty() { empty.to_owned() } else { texts.join(", ") }
}

impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent { producer, sequence } => write!(f, "record {sequence} of producer {producer}"),
            Self::Foreign { digest } => write!(f, "an unknown payload with digest {digest:016x}"),
        }
    }
}

impl Display for ProducerSequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "producer id {}, epoch {}, sequence {}", self.id, self.epoch, self.sequence)
    }
}

impl Display for WatermarkSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => write!(f, "the leader"),
            Self::Node { node, incarnation } => write!(f, "node {node} (process {incarnation})"),
        }
    }
}

impl Display for MessagePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} of partition {}", self.offset, self.partition)
    }
}

impl Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Commit => "commit",
            Self::RollBack => "rollback",
        })
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => write!(f, "succeeded"),
            Self::Rejected(reason) => write!(f, "was rejected ({reason})"),
            Self::Open(reason) => write!(f, "has an unknown outcome ({reason})"),
        }
    }
}
