//! A bounded list of problems. Resources with the same problem share a line.

use std::collections::{BTreeMap, BTreeSet};

const LINES_MAX: usize = 20;
const NAMES_PER_LINE_MAX: usize = 5;

/// The names of resources, by message.
#[derive(Debug, Default)]
pub(crate) struct Problems(BTreeMap<String, BTreeSet<String>>);

impl Problems {
    pub(crate) fn add(&mut self, name: &str, message: impl Into<String>) {
        self.0.entry(message.into()).or_default().insert(name.to_owned());
    }

    /// One message for each resource.
    pub(crate) fn by_name(&self) -> BTreeMap<String, String> {
        self.0.iter().flat_map(|(message, names)| names.iter().map(|name| (name.clone(), message.clone()))).collect()
    }

    /// `kind` names the resources in the singular.
    pub(crate) fn lines(&self, kind: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for (message, names) in self.0.iter().take(LINES_MAX) {
            let shown: Vec<_> = names.iter().take(NAMES_PER_LINE_MAX).map(|name| format!("{name:?}")).collect();
            let plural = if names.len() > 1 { "s" } else { "" };
            let rest = match names.len() - shown.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            lines.push(format!("{kind}{plural} {}{rest}: {message}", shown.join(", ")));
        }
        if self.0.len() > LINES_MAX {
            lines.push(format!("{} more problems of {kind}s are not shown", self.0.len() - LINES_MAX));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_lines_are_bounded() {
        let mut problems = Problems::default();
        for number in 10..40 {
            problems.add(&number.to_string(), "common");
            problems.add("t", format!("rare {number}"));
        }
        let lines = problems.lines("topic");
        assert_eq!(lines[0], r#"topics "10", "11", "12", "13", "14" and 25 more: common"#);
        assert_eq!(lines[1], r#"topic "t": rare 10"#);
        assert_eq!(lines[LINES_MAX..], ["11 more problems of topics are not shown"]);
    }
}
