//! Sets of characters, and the sets that RE2 names.

use std::fmt;

use regex_syntax::hir::{self, ClassUnicode, ClassUnicodeRange, HirKind};

/// Inclusive ranges, which may overlap. It is displayed in the syntax of `regex-lite`.
#[derive(Default)]
pub(super) struct Class(pub(super) Vec<(char, char)>);

impl Class {
    /// The class of `\d`, `\s` or `\w`.
    pub(super) fn perl(letter: char) -> Option<Self> {
        match letter {
            'd' => Self::posix("digit"),
            's' => Some(Self(vec![('\t', '\n'), ('\x0c', '\r'), (' ', ' ')])),
            'w' => Self::posix("word"),
            _ => None,
        }
    }

    /// The class of `[:name:]`.
    pub(super) fn posix(name: &str) -> Option<Self> {
        regex_syntax::ast::ClassAsciiKind::from_name(name)?;
        Self::parse(&format!("[[:{name}:]]"))
    }

    /// The class of `\p{name}`: a general category or a script.
    pub(super) fn unicode(name: &str) -> Option<Self> {
        if name == "Any" {
            return Some(Self::default().negated());
        }
        if !name.starts_with(char::is_uppercase) || !name.chars().all(|c| c.is_ascii_alphabetic() || c == '_') {
            return None;
        }
        // The parser would turn a category of one character into a literal, but not its negation.
        let negation = |property: &str| Self::parse(&format!(r"\P{{{property}={name}}}"));
        negation("gc").filter(|_| name.len() <= 2).or_else(|| negation("sc")).map(Self::negated)
    }

    fn parse(text: &str) -> Option<Self> {
        match regex_syntax::parse(text).ok()?.kind() {
            HirKind::Class(hir::Class::Unicode(set)) => Some(Self::of(set)),
            _ => None,
        }
    }

    fn of(set: &ClassUnicode) -> Self {
        Self(set.iter().map(|range| (range.start(), range.end())).collect())
    }

    pub(super) fn negated(self) -> Self {
        let mut set = ClassUnicode::new(self.0.into_iter().map(|(first, last)| ClassUnicodeRange::new(first, last)));
        set.negate();
        Self::of(&set)
    }

    /// Adds the other case of each ASCII letter.
    pub(super) fn with_both_cases(mut self) -> Self {
        let other_case = |letter: char| char::from(letter as u8 ^ 0x20);
        for (first, last) in self.0.clone() {
            for (low, high) in [(first.max('a'), last.min('z')), (first.max('A'), last.min('Z'))] {
                if low <= high {
                    self.0.push((other_case(low), other_case(high)));
                }
            }
        }
        self
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str(r"[^\s\S]");
        }
        f.write_str("[")?;
        for &(first, last) in &self.0 {
            write!(f, r"\x{{{:x}}}-\x{{{:x}}}", u32::from(first), u32::from(last))?;
        }
        f.write_str("]")
    }
}
