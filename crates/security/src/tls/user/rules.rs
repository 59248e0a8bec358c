//! Kafka's `ssl.principal.mapping.rules` (KIP-371), which turn the subject of a certificate into a user name.
//!
//! Kafka's patterns are Java's. Syntax that regex-lite lacks or reads differently is rejected, because it could name another user.

use std::str::FromStr;

use regex_lite::Regex;

const SYNTAX: &str = "expected DEFAULT or RULE:PATTERN/REPLACEMENT/ with an optional L or U, separated by commas";
/// Java's `.` and `$` treat all of these as the end of a line.
const LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// A list of rules. The first one that matches the whole subject decides.
#[derive(Debug, Clone)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// The subject is the user.
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: Vec<Piece>,
        change_case: fn(&str) -> String,
    },
}

/// A part of a replacement.
#[derive(Debug, Clone, Copy)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl PrincipalRules {
    /// Returns the user of a subject. An error has the remedy.
    pub(super) fn apply(&self, subject: &str) -> Result<String, &'static str> {
        if subject.contains(LINE_ENDS) {
            return Err("the certificate's subject has a line break: issue it again without one");
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { whole, pattern, replacement, change_case } => {
                whole.is_match(subject).then(|| change_case(&replace_all(pattern, replacement, subject)))
            }
        });
        user.ok_or("no principal mapping rule matches the certificate: add a rule, or DEFAULT as the last one")
    }
}

impl FromStr for PrincipalRules {
    type Err = String;

    fn from_str(mut text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        loop {
            text = text.trim_start_matches(|c: char| c == ',' || c.is_ascii_whitespace());
            if text.is_empty() && !rules.is_empty() {
                return Ok(Self(rules));
            }
            let (rule, rest) = first_rule(text).map_err(|problem| format!("rule {}: {problem}", rules.len() + 1))?;
            rules.push(rule);
            text = rest;
        }
    }
}

/// Also returns the text after the rule.
fn first_rule(text: &str) -> Result<(Rule, &str), String> {
    if let ("DEFAULT", rest) = until_comma(text) {
        return Ok((Rule::Default, rest));
    }
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or(SYNTAX)?;
    let (replacement, rest) = until_slash(rest).ok_or(SYNTAX)?;
    let (case, rest) = until_comma(rest);
    let change_case = match case {
        "" => str::to_owned,
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        _ => return Err(SYNTAX.to_owned()),
    };
    let compile = |pattern: &str| Regex::new(pattern).map_err(|error| error.to_string());
    let pattern = compile(&translate(pattern)?)?;
    let whole = compile(&format!("^(?:{pattern})$"))?;
    let replacement = pieces(replacement, &pattern)?;
    Ok((Rule::Replace { whole, pattern, replacement, change_case }, rest))
}

fn until_comma(text: &str) -> (&str, &str) {
    let (first, rest) = text.split_once(',').unwrap_or((text, ""));
    (first.trim_ascii_end(), rest)
}

/// Splits at the first slash that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// Rewrites or rejects the syntax that Java and regex-lite read differently.
fn translate(pattern: &str) -> Result<String, &'static str> {
    let mut translated = String::new();
    let mut characters = pattern.chars();
    let mut is_in_class = false;
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        translated.push(character);
        match character {
            '\\' => match characters.next() {
                Some('<') => translated.push_str("x3c"),
                Some('>') => translated.push_str("x3e"),
                // The dash of `[\w-.]` starts no range.
                Some(class) if is_in_class && "dDsSwW".contains(class) && characters.as_str().starts_with('-') => {
                    translated.extend([class, '\\'])
                }
                escaped => translated.extend(escaped),
            },
            '[' if is_in_class => return Err("nested character classes are not supported"),
            '[' => {
                is_in_class = true;
                // A bracket at the start of a class does not close it.
                let start = ["]", "^]"].into_iter().find(|start| rest.starts_with(start));
                translated.extend(characters.by_ref().take(start.map_or(0, str::len)));
            }
            ']' => is_in_class = false,
            _ if is_in_class => {}
            '*' | '+' | '?' | '}' if rest.starts_with('+') => return Err("possessive quantifiers are not supported"),
            '(' if rest.strip_prefix('?').is_some_and(has_other_flag) => {
                return Err("flags other than i, m and s are not supported");
            }
            _ => {}
        }
    }
    Ok(translated)
}

fn has_other_flag(flags: &str) -> bool {
    flags.trim_start_matches(['i', 'm', 's', '-']).starts_with(char::is_alphabetic)
}

/// Parses a replacement: `$1` and `${name}` are groups, and a backslash makes the next character literal.
fn pieces(replacement: &str, pattern: &Regex) -> Result<Vec<Piece>, &'static str> {
    let mut pieces = Vec::new();
    let mut characters = replacement.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => pieces.extend(characters.next().map(Piece::Literal)),
            '$' => {
                let (piece, rest) = reference(characters.as_str(), pattern)
                    .ok_or("expected a group of the pattern after $ in the replacement")?;
                pieces.push(piece);
                characters = rest.chars();
            }
            _ => pieces.push(Piece::Literal(character)),
        }
    }
    Ok(pieces)
}

/// Parses the text after a `$`, and returns its rest. A number takes as many digits as name a group.
fn reference<'a>(text: &'a str, pattern: &Regex) -> Option<(Piece, &'a str)> {
    if let Some((name, rest)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
        return Some((Piece::Group(pattern.capture_names().position(|known| known == Some(name))?), rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let group = (1..=digits).rev().find_map(|length| {
        let group = text[..length].parse().ok().filter(|group| *group < pattern.captures_len())?;
        Some((Piece::Group(group), &text[length..]))
    });
    // If the pattern has groups, Kafka keeps the number of a missing one as text.
    group.or((digits > 0 && pattern.captures_len() > 1).then_some((Piece::Literal('$'), text)))
}

/// Unlike [`Regex::replace_all`], Java also replaces an empty match that directly follows another match.
fn replace_all(pattern: &Regex, replacement: &[Piece], subject: &str) -> String {
    let mut replaced = String::new();
    let mut copied = 0;
    let mut start = Some(0);
    while let Some(groups) = start.and_then(|start| pattern.captures_at(subject, start)) {
        let found = groups.get(0).expect("group 0 is the match");
        replaced.push_str(&subject[copied..found.start()]);
        for piece in replacement {
            match *piece {
                Piece::Literal(character) => replaced.push(character),
                Piece::Group(index) => replaced.extend(groups.get(index).map(|group| group.as_str())),
            }
        }
        copied = found.end();
        start = match found.is_empty() {
            true => subject[copied..].chars().next().map(|next| copied + next.len_utf8()),
            false => Some(copied),
        };
    }
    replaced + &subject[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected users are those of Kafka 4.4.0.
    #[test]
    fn rules_map_as_in_kafka() {
        for (rules, user) in [
            (r"RULE:^CN=(.*?),OU=(.*?),.*$/$1@$2/", "Zoë@a/b"),
            (r" RULE:CN=Zoë/part/ ,, RULE:CN=([^,]+),.*/$1/U , DEFAULT,", "ZOË"),
            (r"RULE:(?i)cn=(?<name>[^,]*),ou=a\/b.*/${name}\/\$/L", "zoë/$"),
            (r"RULE:CN=(\w+),.*/$1/,DEFAULT,RULE:.+/late/", r"CN=Zoë,OU=a/b,O=\<x\>"),
            (r"RULE:.*O=\\\<(.)\\\>/$1/", "x"),
            (r"RULE:CN=(.)(x)?.*/$12$2_$3/", "Z2_$3"),
            (r"RULE:CN=([^]*+,]+).*/$1/", "Zoë"),
            (r"RULE:.*OU=([\w-\/]+).*/$1/", "a/b"),
            // Every match is replaced, also if it is empty or shorter than the subject.
            (r"RULE:.*/a/", "aa"),
            (r"RULE:CN=(.*?)/$1/", r"Zoë,OU=a/b,O=\<x\>"),
            (r"RULE:[^ë]*|.*/-/", "--ë--"),
        ] {
            let mapped = rules.parse::<PrincipalRules>().unwrap().apply(r"CN=Zoë,OU=a/b,O=\<x\>");
            assert_eq!(mapped.as_deref(), Ok(user), "{rules}");
        }
        assert!("RULE:.+/a/".parse::<PrincipalRules>().unwrap().apply("CN=a\u{2028}b").is_err());
    }

    #[test]
    fn invalid_or_unsupported_rule_is_rejected() {
        for (rules, expected) in [
            ("", "rule 1: expected DEFAULT"),
            ("DEFAULT,default", "rule 2: expected DEFAULT"),
            ("RULE:a/b", "expected DEFAULT"),
            ("RULE:a/b/LU", "expected DEFAULT"),
            ("RULE:a)(b/c/", "rule 1"),
            ("RULE:a/$1/", "after $"),
            ("RULE:(a)/${b}/", "after $"),
            ("RULE:(?!a).*/b/", "look-around"),
            ("RULE:.*+a/b/", "possessive"),
            ("RULE:[[:alpha:]]/b/", "nested"),
            ("RULE:(?iU)a/b/", "flags"),
        ] {
            let error = rules.parse::<PrincipalRules>().unwrap_err();
            assert!(error.contains(expected), "{rules}: {error}");
        }
    }
}
