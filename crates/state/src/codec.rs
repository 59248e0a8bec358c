//! The encoding of table values and command bodies. No other module of this crate uses bincode.
//!
//! ```text
//! byte 0      the feature level at which it was written
//! byte 1..    bincode 2, config::standard() (variable-length integers, little endian), through serde
//! ```
//!
//! An unsupported level is an error, and so are trailing bytes. The rehearsal level of tests inserts a length (u32, big endian) after byte 0.

use duolog_types::FeatureLevel;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::StateError;

/// Memory limit per value, so that a corrupt length cannot cause an unbounded allocation.
const VALUE_BYTES_MAX: usize = 256 << 20;
/// The initial capacity of an encoded value. It holds the two rows that a batch writes: its own and its producer's.
const VALUE_BYTES_USUAL: usize = 144;

/// A type that is stored or replicated. If a level changes its fields, it overrides both methods.
/// `legacy` does that for the types that differ at levels 1 and 2.
///
/// Only the level may select an encoding. bincode is positional, so a failed decode says nothing about the version.
pub trait Versioned: Serialize + DeserializeOwned {
    /// Name of the type in errors.
    const NAME: &'static str;

    /// Appends the value as a level has it.
    fn write(&self, _level: FeatureLevel, bytes: &mut Vec<u8>) {
        write_plain(self, bytes);
    }

    /// The inverse of [`Self::write`].
    ///
    /// # Errors
    /// `Undecodable` when the bytes are not exactly one value of the type.
    fn read(_level: FeatureLevel, body: &[u8]) -> Result<Self, StateError> {
        Input::new(Self::NAME, body).take_last()
    }
}

/// Appends a value as serde describes it.
pub(crate) fn write_plain<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, bytes, bincode::config::standard())
        .expect("plain structs and enums always encode into memory");
}

/// The unread bytes of a value.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    /// The name of the value's type.
    what: &'static str,
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    pub(crate) fn new(what: &'static str, body: &'a [u8]) -> Self {
        Self { what, rest: body }
    }

    /// Reads the next part, as serde describes it.
    pub(crate) fn take<T: DeserializeOwned>(&mut self) -> Result<T, StateError> {
        let config = bincode::config::standard().with_limit::<VALUE_BYTES_MAX>();
        let (value, used) = bincode::serde::decode_from_slice(self.rest, config)
            .map_err(|error| undecodable(self.what, decode_error(&error)))?;
        self.rest = &self.rest[used..];
        Ok(value)
    }

    /// Reads a part that nothing may follow.
    pub(crate) fn take_last<T: DeserializeOwned>(mut self) -> Result<T, StateError> {
        let value = self.take()?;
        self.end()?;
        Ok(value)
    }

    pub(crate) fn end(self) -> Result<(), StateError> {
        match self.rest.len() {
            0 => Ok(()),
            count => Err(undecodable(self.what, &format!("{count} bytes follow the value"))),
        }
    }

    /// The next byte, which stays unread.
    pub(crate) fn peek(self) -> Option<u8> {
        self.rest.first().copied()
    }

    /// Passes the byte that [`Self::peek`] has returned.
    pub(crate) fn skip(&mut self) -> &mut Self {
        self.rest = &self.rest[1..];
        self
    }

    pub(crate) fn unknown_variant(self) -> StateError {
        undecodable(self.what, "its level has no such variant")
    }
}

/// Encodes a value at a level.
#[must_use]
pub fn encode<T: Versioned>(value: &T, level: FeatureLevel) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(VALUE_BYTES_USUAL);
    bytes.push(level.0);
    value.write(level, &mut bytes);
    #[cfg(feature = "test-util")]
    if level == FeatureLevel::REHEARSAL {
        let length = (bytes.len() as u32 - 1).to_be_bytes();
        return [&bytes[..1], &length, &bytes[1..]].concat();
    }
    bytes
}

/// Decodes a value of any level that this build supports.
///
/// # Errors
/// `TooOld`; `Undecodable` when the bytes are not exactly one value of the type.
pub fn decode<T: Versioned>(bytes: &[u8]) -> Result<T, StateError> {
    let (level, body) = split(bytes).ok_or_else(|| undecodable(T::NAME, "no valid header"))?;
    level.check(T::NAME)?;
    T::read(level, body)
}

/// The level of an encoded value, and what [`Versioned::write`] has appended.
pub(crate) fn split(bytes: &[u8]) -> Option<(FeatureLevel, &[u8])> {
    let (level, body) = bytes.split_first()?;
    // The level of the directory or the backup was checked before, so one that no release has is corruption.
    let level = Some(FeatureLevel(*level)).filter(|level| !level.is_unreleased())?;
    #[cfg(feature = "test-util")]
    if level == FeatureLevel::REHEARSAL && level == FeatureLevel::highest() {
        let (length, body) = body.split_first_chunk()?;
        return (u32::from_be_bytes(*length) as usize == body.len()).then_some((level, body));
    }
    Some((level, body))
}

/// bincode displays its errors in debug format.
fn decode_error(error: &bincode::error::DecodeError) -> &str {
    use bincode::error::DecodeError::{LimitExceeded, OtherString, UnexpectedEnd};
    match error {
        UnexpectedEnd { .. } => "the bytes end within the value",
        LimitExceeded => "a length exceeds the limit",
        OtherString(reason) => reason,
        _ => "a field has an invalid value",
    }
}

fn undecodable(what: &'static str, reason: &str) -> StateError {
    StateError::Undecodable { what, reason: reason.to_owned() }
}

macro_rules! versioned {
    ($($type:ty),+ $(,)?) => {
        $(impl $crate::codec::Versioned for $type {
            const NAME: &'static str = stringify!($type);
        })+
    };
}
pub(crate) use versioned;

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        number: u64,
        words: Vec<String>,
    }
    versioned!(Sample);

    fn sample() -> Sample {
        Sample { number: 300, words: vec!["a".into(), "bc".into()] }
    }

    #[test]
    fn values_round_trip() {
        assert_eq!(decode::<Sample>(&encode(&sample(), FeatureLevel::FIRST)).unwrap(), sample());
    }

    #[test]
    fn value_of_a_higher_level_is_rejected_and_cannot_pass_for_a_lower_one() {
        let mut bytes = encode(&sample(), FeatureLevel::REHEARSAL);
        let error = decode::<Sample>(&bytes).unwrap_err();
        assert!(error.to_string().starts_with("Sample needs feature level") && !error.is_corruption(), "{error}");
        bytes[0] = FeatureLevel::LATEST.0;
        decode::<Sample>(&bytes).unwrap_err();
    }

    #[test]
    fn value_of_a_level_that_no_release_has_is_rejected() {
        for level in [0, 3, 4] {
            assert!(decode::<Sample>(&encode(&sample(), FeatureLevel(level))).unwrap_err().is_corruption());
        }
    }

    #[test]
    fn truncated_and_extended_values_are_rejected() {
        let bytes = encode(&sample(), FeatureLevel::FIRST);
        for length in 0..bytes.len() {
            decode::<Sample>(&bytes[..length]).unwrap_err();
        }
        let mut longer = bytes;
        longer.push(0);
        decode::<Sample>(&longer).unwrap_err();
    }
}
