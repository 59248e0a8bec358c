//! The encoding of table values and command bodies. No other module of this crate uses bincode.
//!
//! ```text
//! byte 0      version of the type
//! byte 1..    bincode 2, config::standard() (variable-length integers, little endian), through serde
//! ```
//!
//! An unknown version is an error, and so are trailing bytes.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::StateError;

/// Memory limit per value, so that a corrupt length cannot cause an unbounded allocation.
const VALUE_BYTES_MAX: usize = 256 << 20;
/// The initial capacity of an encoded value. It holds the two rows that a batch writes: its own and its producer's.
const VALUE_BYTES_USUAL: usize = 144;

/// A type that is stored or replicated.
pub trait Versioned: Serialize + DeserializeOwned {
    /// Name of the type in errors.
    const NAME: &'static str;
    /// The version that this build writes and reads.
    const VERSION: u8;
}

/// Encodes a value after its version byte.
///
/// # Panics
/// If serde rejects the value, which none of our types causes.
#[must_use]
pub fn encode<T: Versioned>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(VALUE_BYTES_USUAL);
    bytes.push(T::VERSION);
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .expect("plain structs and enums always encode into memory");
    bytes
}

/// Decodes a value and checks its version.
///
/// # Errors
/// `UnknownVersion`; `Undecodable` when the bytes are not exactly one value of the type.
pub fn decode<T: Versioned>(bytes: &[u8]) -> Result<T, StateError> {
    let Some((&version, body)) = bytes.split_first() else {
        return Err(undecodable::<T>("no bytes, expected a version byte"));
    };
    if version != T::VERSION {
        return Err(StateError::UnknownVersion { what: T::NAME, found: version, expected: T::VERSION });
    }
    let config = bincode::config::standard().with_limit::<VALUE_BYTES_MAX>();
    let (value, used) =
        bincode::serde::decode_from_slice(body, config).map_err(|error| undecodable::<T>(decode_error(&error)))?;
    if used != body.len() {
        return Err(undecodable::<T>(&format!("{} bytes follow the value", body.len() - used)));
    }
    Ok(value)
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

fn undecodable<T: Versioned>(reason: &str) -> StateError {
    StateError::Undecodable { what: T::NAME, reason: reason.to_owned() }
}

macro_rules! versioned {
    ($($type:ty = $version:literal),+ $(,)?) => {
        $(impl $crate::codec::Versioned for $type {
            const NAME: &'static str = stringify!($type);
            const VERSION: u8 = $version;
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
    versioned!(Sample = 3);

    fn sample() -> Sample {
        Sample { number: 300, words: vec!["a".into(), "bc".into()] }
    }

    #[test]
    fn values_round_trip() {
        assert_eq!(decode::<Sample>(&encode(&sample())).unwrap(), sample());
    }

    #[test]
    fn unknown_version_error_shows_found_and_expected() {
        let mut bytes = encode(&sample());
        bytes[0] = 9;
        assert_eq!(decode::<Sample>(&bytes).unwrap_err().to_string(), "Sample: unknown version 9, expected 3");
    }

    #[test]
    fn truncated_and_extended_values_are_rejected() {
        let bytes = encode(&sample());
        for length in 0..bytes.len() {
            decode::<Sample>(&bytes[..length]).unwrap_err();
        }
        let mut longer = bytes;
        longer.push(0);
        decode::<Sample>(&longer).unwrap_err();
    }
}
