//! Regular expressions in RE2's syntax, which Kafka uses for subscriptions (KIP-848) and transactional ids (KIP-1152).
//!
//! Rust's engines reject some of that syntax, such as `[\w-.]`, and read other parts differently, such as `\<`.
//! So `translate.rs` rewrites a pattern with explicit ranges and counts, and `regex-lite` matches the result.

mod class;
#[cfg(test)]
mod tests;
mod translate;

use regex_lite::{Regex, RegexBuilder};

/// Limits the time and memory for parsing.
const PATTERN_BYTES_MAX: usize = 16 << 10;
/// Limits the time for matching.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// A regular expression that must match a whole name. Matching takes linear time.
#[derive(Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// `None` if the expression is invalid or too large.
    #[must_use]
    pub fn new(expression: &str) -> Option<Self> {
        if expression.len() > PATTERN_BYTES_MAX {
            return None;
        }
        let whole = format!("^(?:{})$", translate::translate(expression)?);
        RegexBuilder::new(&whole).size_limit(COMPILED_BYTES_MAX).build().ok().map(Self)
    }

    /// Whether the whole name matches.
    #[must_use]
    pub fn is_match(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}
