//! SQL92 filters: conditions over the properties of a message, with the syntax and the results of `rocketmq-filter` 5.5.0.
//!
//! ```text
//! or         ::= and (OR and)*
//! and        ::= equality (AND equality)*
//! equality   ::= comparison ( (= | <>) comparison | IS [NOT] NULL )*
//! comparison ::= unary ( (< | <= | > | >=) unary | [NOT] BETWEEN unary AND unary | [NOT] IN ( text, … )
//!                      | [NOT] (CONTAINS | STARTSWITH | ENDSWITH) text )*
//! unary      ::= (+ | - | NOT) unary | name | number | 'text' | TRUE | FALSE | NULL | ( or )
//! ```
//!
//! Where RocketMQ departs from SQL, so does this module: `docs/reference/rocketmq.md` lists how. `golden/` has RocketMQ's results for generated
//! conditions, and the program that records them.

mod eval;
mod lexer;
mod number;
mod parser;

use std::borrow::Cow;

/// A parsed condition.
#[derive(Debug)]
pub(crate) struct Condition(Vec<eval::Step>);

impl Condition {
    /// # Errors
    /// A message with the expected and the actual token.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        parser::parse(text).map(Self)
    }

    /// The number of operands and operators: what one evaluation costs.
    pub(crate) fn steps(&self) -> usize {
        self.0.len()
    }

    /// Whether the condition is true; `property` gives the value of a name.
    pub(crate) fn is_true<'a>(&'a self, property: &dyn Fn(&str) -> Option<Cow<'a, str>>) -> bool {
        eval::is_true(&self.0, property)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::parser::{DEPTH_MAX, STEPS_MAX};
    use super::*;

    /// `golden/Record.java` describes the format.
    #[test]
    fn generated_conditions_match_rocketmq_filter_5_5_0() {
        let mut messages: Vec<HashMap<&str, &str>> = Vec::new();
        let mut count = 0;
        let mut differences = Vec::new();
        for line in include_str!("golden/rocketmq-filter-5.5.0.txt").lines() {
            let (expected, text) = line.split_once('\t').unwrap();
            if expected == "message" {
                messages.push(text.split('|').filter_map(|property| property.split_once('=')).collect());
                continue;
            }
            let found = Condition::parse(&text.replace("\\n", "\n")).map_or("-".to_owned(), |condition| {
                let matches =
                    |message: &HashMap<&str, &str>| condition.is_true(&|name| Some(Cow::Borrowed(*message.get(name)?)));
                format!("{:x}", messages.iter().fold(0, |bits, message| bits << 1 | u64::from(matches(message))))
            });
            count += 1;
            differences.extend((found != expected).then(|| format!("{text}: expected {expected}, found {found}")));
        }
        assert!(count >= 4_000, "{count}");
        assert!(
            differences.is_empty(),
            "{} differ: {:#?}",
            differences.len(),
            &differences[..differences.len().min(30)]
        );
    }

    #[test]
    fn large_conditions_are_accepted_up_to_their_bounds() {
        let holds = |text: &str| Condition::parse(text).map(|condition| condition.is_true(&|_| Some("7".into())));
        let list: Vec<String> = (0..100_000).map(|number| format!("'{number}'")).collect();
        assert_eq!(holds(&format!("a IN ({})", list.join(","))), Ok(true));
        let chain = |count: usize| "a = 1 OR ".repeat(count) + "a = 7";
        assert_eq!(holds(&chain(STEPS_MAX / 4 - 1)), Ok(true));
        assert!(holds(&chain(STEPS_MAX / 4)).unwrap_err().contains("at most"));
        assert_eq!(holds(&format!("{}a = 7{}", "(".repeat(10_000), ") OR a = 1".repeat(10_000))), Ok(true));
        // The second form passes through every rule of the parser at each level. The test's stack is as large as a worker's.
        for opening in ["TRUE AND (", "a = 7 OR TRUE AND TRUE = a BETWEEN 1 AND ("] {
            let nested = |depth: usize| format!("{}a{}", opening.repeat(depth), ")".repeat(depth));
            assert!(!holds(&nested(DEPTH_MAX)).is_err_and(|error| error.contains("nested")));
            assert!(holds(&nested(DEPTH_MAX + 1)).unwrap_err().contains("nested"));
        }
        assert!(holds(&"NOT ".repeat(100_000)).unwrap_err().contains("nested"));
    }

    #[test]
    fn syntax_errors_are_descriptive() {
        for (bad, expected) in [
            ("", "found the end"),
            ("a = 'x", "closing quote"),
            ("a ==", "found ="),
            ("a != 5", "write <>"),
            ("a = NULL", "write IS NULL"),
            ("a > 0.0", "not zero"),
            ("a > 'x'", "only numbers and properties"),
            ("(a = 5", "expected )"),
            ("a IN (5)", "text in quotes"),
            ("a BETWEEN 1 OR 2", "expected AND"),
            ("a BETWEEN 2 AND 1", "swap"),
            ("a IS 5", "expected NULL"),
            ("a.b = 5", "'.'"),
            ("a NOT = 5", "found ="),
        ] {
            let error = Condition::parse(bad).unwrap_err();
            assert!(error.contains(expected), "{bad}: {error}");
        }
    }
}
