//! Numbers with the types, the syntax and the order that they have in Java.

use std::cmp::Ordering;

/// The zero of each set of decimal digits that `Integer.valueOf` reads (Java 17).
const ZEROS: [u32; 37] = [
    0x30, 0x660, 0x6f0, 0x7c0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xde6, 0xe50, 0xed0,
    0xf20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50, 0x1bb0, 0x1c40, 0x1c50, 0xa620,
    0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10,
];

/// A number. Its type determines how a property is parsed for comparison.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Number {
    /// Written as an integer that fits 32 bits.
    Int(i64),
    /// Written as a larger integer.
    Long(i64),
    Double(f64),
}

impl Number {
    /// Reads a property as a number of the same type; `None` when it is not one.
    pub(super) fn read_alike(self, text: &str) -> Option<Self> {
        match self {
            Self::Int(_) => integer(text).filter(|value| i32::try_from(*value).is_ok()).map(Self::Int),
            Self::Long(_) => integer(text).map(Self::Long),
            Self::Double(_) => double(text).map(Self::Double),
        }
    }

    /// Integers compare exactly. Among doubles, −0 is below 0 and NaN is above everything.
    pub(super) fn compare(self, other: Self) -> Ordering {
        match (self, other) {
            (Self::Int(left) | Self::Long(left), Self::Int(right) | Self::Long(right)) => left.cmp(&right),
            _ => self.to_double().total_cmp(&other.to_double()),
        }
    }

    /// Only literals are negated, and none of them is `i64::MIN`.
    pub(super) fn negated(self) -> Self {
        match self {
            Self::Int(value) => Self::Int(-value),
            Self::Long(value) => Self::Long(-value),
            Self::Double(value) => Self::Double(-value),
        }
    }

    fn to_double(self) -> f64 {
        match self {
            Self::Int(value) | Self::Long(value) => value as f64,
            Self::Double(value) => value,
        }
    }
}

/// As `Long.valueOf`.
fn integer(text: &str) -> Option<i64> {
    if text.is_ascii() {
        return text.parse().ok();
    }
    let to_ascii = |c: char| {
        let digit = |zero: u32| char::from_digit(u32::from(c).checked_sub(zero)?, 10);
        ZEROS.into_iter().find_map(digit).unwrap_or(c)
    };
    text.chars().map(to_ascii).collect::<String>().parse().ok()
}

/// As `Double.valueOf`.
pub(super) fn double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|c| c <= ' ');
    let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let digits = unsigned.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(unsigned);
    let magnitude = match (unsigned, digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"))) {
        // The NaN that `total_cmp` puts last.
        ("NaN", _) => return Some(f64::NAN.copysign(1.0)),
        ("Infinity", _) => f64::INFINITY,
        (_, Some(digits)) => hexadecimal(digits)?,
        _ if digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') => digits.parse().ok()?,
        _ => return None,
    };
    Some(sign * magnitude)
}

/// `1.8p1` is 3.
fn hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P']).filter(|(digits, _)| !matches!(*digits, "" | "."))?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let append = |value: f64, digit: char| Some(value * 16.0 + f64::from(digit.to_digit(16)?));
    let mantissa = whole.chars().chain(fraction.chars()).try_fold(0.0, append)?;
    let exponent = f64::from(exponent.parse::<i32>().ok()?) - 4.0 * fraction.len() as f64;
    Some(if mantissa == 0.0 { 0.0 } else { mantissa * exponent.exp2() })
}
