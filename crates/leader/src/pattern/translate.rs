//! The translation from [RE2's syntax](https://github.com/google/re2/wiki/Syntax) to that of `regex-lite`.
//!
//! The result has no captures and no lazy repetitions, because neither changes whether a whole name matches.

use std::collections::BTreeSet;

use super::class::Class;

/// RE2's limit for `{n,m}`.
const COUNT_MAX: u32 = 1_000;
/// A Unicode class has up to 800 ranges.
const UNICODE_CLASSES_MAX: u32 = 32;

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_matches_newline: bool,
}

/// Unless a method says otherwise, it returns `None` if the expression is invalid.
#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    flags: Flags,
    /// The flags outside each open group.
    outer_flags: Vec<Flags>,
    group_names: BTreeSet<&'a str>,
    unicode_classes: u32,
}

/// `None` if the expression is invalid. `regex-lite` rejects a repetition of nothing, and counts in descending order.
pub(super) fn translate(expression: &str) -> Option<String> {
    let mut translator = Translator { rest: expression, ..Translator::default() };
    let mut output = String::new();
    let mut follows_repetition = false;
    while !translator.rest.is_empty() {
        let repetition = translator.repetition();
        output += &match repetition {
            Some((min, max)) if follows_repetition || max.unwrap_or(min) > COUNT_MAX => return None,
            Some((min, Some(max))) => format!("{{{min},{max}}}"),
            Some((min, None)) => format!("{{{min},}}"),
            None => translator.token()?,
        };
        follows_repetition = repetition.is_some();
    }
    translator.outer_flags.is_empty().then_some(output)
}

impl<'a> Translator<'a> {
    fn next_char(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }

    /// Consumes `prefix` if it is next.
    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(taken)
    }

    /// Consumes `end`, and returns the text before it.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    /// The minimum and maximum count. `None` if no repetition is next: a brace without counts is a literal.
    fn repetition(&mut self) -> Option<(u32, Option<u32>)> {
        let (counts, rest) = match self.rest.split_at_checked(1)? {
            ("*", rest) => ((0, None), rest),
            ("+", rest) => ((1, None), rest),
            ("?", rest) => ((0, Some(1)), rest),
            ("{", rest) => {
                let (inside, rest) = rest.split_once('}')?;
                let (min, max) = inside.split_once(',').unwrap_or((inside, inside));
                ((count(min)?, if max.is_empty() { None } else { Some(count(max)?) }), rest)
            }
            _ => return None,
        };
        self.rest = rest.strip_prefix('?').unwrap_or(rest);
        Some(counts)
    }

    fn token(&mut self) -> Option<String> {
        if self.is_at_class_escape() {
            return Some(self.class_escape()?.to_string());
        }
        Some(match self.next_char()? {
            '(' => self.open_group()?.to_owned(),
            ')' => {
                self.flags = self.outer_flags.pop()?;
                ")".to_owned()
            }
            '[' => self.bracketed_class()?.to_string(),
            '.' if self.flags.dot_matches_newline => "(?s:.)".to_owned(),
            anchor @ ('^' | '$') if self.flags.is_multi_line => format!("(?m:{anchor})"),
            operator @ ('.' | '^' | '$' | '|') => operator.to_string(),
            '\\' if self.rest.starts_with(['A', 'z', 'b', 'B']) => format!(r"(?:\{})", self.next_char()?),
            '\\' if self.skip("Q") => {
                let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
                quoted.chars().map(|literal| self.literal(literal)).collect()
            }
            '\\' => self.escaped_char().map(|literal| self.literal(literal))?,
            literal => self.literal(literal),
        })
    }

    fn literal(&self, literal: char) -> String {
        self.resolve(Class(vec![(literal, literal)]), false).to_string()
    }

    /// Applies the flags, and then the negation.
    fn resolve(&self, class: Class, is_negated: bool) -> Class {
        let class = if self.flags.ignores_case { class.with_both_cases() } else { class };
        if is_negated { class.negated() } else { class }
    }

    /// Reads what follows `(`. `(?i)` opens no group.
    fn open_group(&mut self) -> Option<&'static str> {
        let outer = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            let name = self.until(">")?;
            let is_word = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            if !is_word || !self.group_names.insert(name) {
                return None;
            }
        } else if self.skip("?") {
            let mut value = true;
            loop {
                match self.next_char()? {
                    'i' => self.flags.ignores_case = value,
                    'm' => self.flags.is_multi_line = value,
                    's' => self.flags.dot_matches_newline = value,
                    'U' => {}
                    '-' if value && !self.rest.starts_with([':', ')']) => value = false,
                    ':' => break,
                    ')' => return Some(""),
                    _ => return None,
                }
            }
        }
        self.outer_flags.push(outer);
        Some("(?:")
    }

    /// Reads what follows `[`. A leading `]` is a literal, and so is a hyphen that is not between two characters.
    fn bracketed_class(&mut self) -> Option<Class> {
        let is_negated = self.skip("^");
        let mut ranges = Vec::new();
        loop {
            if self.is_at_class_escape() {
                ranges.extend(self.class_escape()?.0);
            } else if self.rest.starts_with("[:") && self.rest.contains(":]") {
                let name = self.until(":]")?.strip_prefix("[:")?;
                let class = Class::posix(name.strip_prefix('^').unwrap_or(name))?;
                ranges.extend(self.resolve(class, name.starts_with('^')).0);
            } else {
                let first = self.class_char()?;
                let last = if !self.rest.starts_with("-]") && self.skip("-") { self.class_char()? } else { first };
                ranges.push((first <= last).then_some((first, last))?);
            }
            if self.skip("]") {
                return Some(self.resolve(Class(ranges), is_negated));
            }
        }
    }

    fn class_char(&mut self) -> Option<char> {
        if self.skip("\\") { self.escaped_char() } else { self.next_char() }
    }

    fn is_at_class_escape(&self) -> bool {
        self.rest.strip_prefix('\\').is_some_and(|rest| rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']))
    }

    fn class_escape(&mut self) -> Option<Class> {
        self.skip("\\");
        let letter = self.next_char()?;
        if let Some(class) = Class::perl(letter.to_ascii_lowercase()) {
            return Some(self.resolve(class, letter.is_ascii_uppercase()));
        }
        self.unicode_classes += 1;
        if self.unicode_classes > UNICODE_CLASSES_MAX {
            return None;
        }
        let name = if self.skip("{") { self.until("}")? } else { self.take(1)? };
        let class = Class::unicode(name.strip_prefix('^').unwrap_or(name))?;
        Some(self.resolve(class, (letter == 'P') != name.starts_with('^')))
    }

    /// Reads what follows a backslash.
    fn escaped_char(&mut self) -> Option<char> {
        let octal_digits = self.rest.chars().take(3).take_while(|c| c.is_digit(8)).count();
        // Any other single digit is a back reference.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return code_point(self.take(octal_digits)?, 8);
        }
        match self.next_char()? {
            'x' => code_point(if self.skip("{") { self.until("}")? } else { self.take(2)? }, 16),
            'a' => Some('\x07'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            other => (!other.is_ascii_alphanumeric()).then_some(other),
        }
    }
}

/// A decimal number without leading zeros. It saturates.
fn count(digits: &str) -> Option<u32> {
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    (is_number && (digits == "0" || !digits.starts_with('0'))).then(|| digits.parse().unwrap_or(u32::MAX))
}

fn code_point(digits: &str, radix: u32) -> Option<char> {
    u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')).and_then(char::from_u32)
}
