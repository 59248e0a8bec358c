//! On-demand lexer for conditions: text after the end of a condition is never read.

use std::fmt;

/// A token with its value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Token<'a> {
    /// A property name.
    Name(&'a str),
    /// A keyword in upper case, or an operator.
    Symbol(&'static str),
    /// Digits, without the suffix `L`.
    Integer(&'a str),
    /// A number with a decimal point or an exponent.
    Float(&'a str),
    /// The text between the quotes, with inner quotes still doubled.
    Text(&'a str),
    End,
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(text) | Self::Symbol(text) | Self::Integer(text) | Self::Float(text) => write!(f, "{text:.64}"),
            Self::Text(text) => write!(f, "'{text:.64}'"),
            Self::End => f.write_str("the end"),
        }
    }
}

const KEYWORDS: [&str; 12] =
    ["NOT", "AND", "OR", "BETWEEN", "IN", "TRUE", "FALSE", "NULL", "IS", "CONTAINS", "STARTSWITH", "ENDSWITH"];
/// An operator of two characters comes before its first character.
const OPERATORS: [&str; 11] = ["<>", "<=", ">=", "=", "<", ">", "(", ")", ",", "-", "+"];

/// The first token of `text` and the remaining text.
pub(super) fn next(text: &str) -> Result<(Token<'_>, &str), String> {
    let text = skip_blanks(text);
    let Some(first) = text.chars().next() else { return Ok((Token::End, text)) };
    if let Some(inner) = text.strip_prefix('\'') {
        return quoted(inner);
    }
    if let Some(number) = number(text) {
        return Ok(number);
    }
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$');
    if is_of_name(first) {
        let (word, rest) = text.split_at(text.find(|c| !is_of_name(c)).unwrap_or(text.len()));
        let keyword = KEYWORDS.into_iter().find(|keyword| word.eq_ignore_ascii_case(keyword));
        return Ok((keyword.map_or(Token::Name(word), Token::Symbol), rest));
    }
    match OPERATORS.into_iter().find(|operator| text.starts_with(operator)) {
        Some(operator) => Ok((Token::Symbol(operator), &text[operator.len()..])),
        None if text.starts_with("!=") => Err("!= is not an operator: write <>".to_owned()),
        None => Err(format!("{first:?} is allowed only in quotes: a name has ASCII letters, digits, '_' and '$'")),
    }
}

/// Skips white space and comments. An unterminated comment is not a comment.
fn skip_blanks(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches([' ', '\t', '\n', '\r', '\x0c']);
        let line = || text.strip_prefix("--")?.split_once(['\n', '\r']);
        let block = || text.strip_prefix("/*")?.split_once("*/");
        match line().or_else(block) {
            Some((_, rest)) => text = rest,
            None => return text,
        }
    }
}

/// The longest text that ends with a single quote, or with the first quote of a pair.
fn quoted(inner: &str) -> Result<(Token<'_>, &str), String> {
    let mut from = 0;
    let mut end = None;
    while let Some(quote) = inner[from..].find('\'').map(|at| from + at) {
        end = Some(quote);
        if !inner[quote + 1..].starts_with('\'') {
            break;
        }
        from = quote + 2;
    }
    let end = end.ok_or_else(|| format!("expected a closing quote after '{inner:.64}"))?;
    Ok((Token::Text(&inner[..end]), &inner[end + 1..]))
}

/// The longest number at the start of `text`. An integer has no leading zeros: `007` is three numbers.
fn number(text: &str) -> Option<(Token<'_>, &str)> {
    let digits_end = |from: usize| from + text[from..].bytes().take_while(u8::is_ascii_digit).count();
    let whole = digits_end(0);
    let mut end = if text[whole..].starts_with('.') { digits_end(whole + 1) } else { whole };
    if whole == 0 && end <= 1 {
        return None;
    }
    if let Some(exponent) = text[end..].strip_prefix(['e', 'E']) {
        let from = end + 1 + usize::from(exponent.starts_with(['+', '-']));
        if digits_end(from) > from {
            end = digits_end(from);
        }
    }
    if end > whole {
        return Some((Token::Float(&text[..end]), &text[end..]));
    }
    if let Some(rest) = text.strip_prefix('0') {
        return Some((Token::Integer("0"), rest));
    }
    let (digits, rest) = text.split_at(whole);
    Some((Token::Integer(digits), rest.strip_prefix(['l', 'L']).unwrap_or(rest)))
}
