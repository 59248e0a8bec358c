//! Request signatures of RocketMQ clients: the metadata `authorization` and `x-mq-date-time`.
//!
//! ```text
//! authorization:  MQv2-HMAC-SHA1 Credential=ACCESS_KEY[/…], SignedHeaders=x-mq-date-time, Signature=HEX
//! HEX             HMAC-SHA1 (RFC 2104) of the text of x-mq-date-time, with the secret as the key; upper or lower case
//! x-mq-date-time  20261126T233000Z, or RFC 3339 (Rust)
//! ```
//!
//! The signature covers only the time, so an eavesdropper can reuse it for any request until it expires. TLS prevents
//! that.
//!
//! The Java and Python clients write their *local* time followed by a Z.

use jiff::Timestamp;
use ring::hmac;

/// The only supported algorithm.
const ALGORITHM: &str = "MQv2-HMAC-SHA1";
/// The only signed header.
pub(crate) const DATE_TIME: &str = "x-mq-date-time";
const SHA1_BYTES: usize = 20;
const MINUTE_MS: i64 = 60_000;
/// UTC offsets are multiples of this step.
const ZONE_STEP_MS: i64 = 15 * MINUTE_MS;
/// UTC offsets range from −12 to +14 hours.
const ZONE_MIN_MS: i64 = -12 * 60 * MINUTE_MS;
const ZONE_MAX_MS: i64 = 14 * 60 * MINUTE_MS;

/// A parsed signature, not yet verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Signature<'a> {
    /// The user's name.
    pub(crate) access_key: &'a str,
    bytes: [u8; SHA1_BYTES],
}

impl<'a> Signature<'a> {
    /// Reads the metadata `authorization`.
    ///
    /// # Errors
    /// A message that describes the problem.
    pub(crate) fn parse(text: &'a str) -> Result<Self, String> {
        let (algorithm, rest) = text.split_once(' ').ok_or("expected an algorithm and its parts".to_owned())?;
        if algorithm != ALGORITHM {
            return Err(format!("algorithm {algorithm:?}: expected {ALGORITHM}"));
        }
        let mut credential = None;
        let mut headers = None;
        let mut hex = None;
        for part in rest.split(',').map(str::trim) {
            match part.split_once('=') {
                Some(("Credential", value)) => credential = Some(value),
                Some(("SignedHeaders", value)) => headers = Some(value),
                Some(("Signature", value)) => hex = Some(value),
                _ => {}
            }
        }
        // Some clients append a region and a service after a slash.
        let access_key = credential.and_then(|credential| credential.split('/').next()).unwrap_or_default();
        if access_key.is_empty() {
            return Err("expected Credential=ACCESS_KEY".to_owned());
        }
        if headers != Some(DATE_TIME) {
            return Err(format!("SignedHeaders={}: expected {DATE_TIME}", headers.unwrap_or_default()));
        }
        let bytes = hex.and_then(from_hex).ok_or("expected Signature= and 40 hexadecimal digits".to_owned())?;
        Ok(Self { access_key, bytes })
    }

    /// Verifies the signature against a secret in constant time.
    pub(crate) fn is_of(&self, secret: &str, date_time: &str) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        hmac::verify(&key, date_time.as_bytes(), &self.bytes).is_ok()
    }
}

fn from_hex(text: &str) -> Option<[u8; SHA1_BYTES]> {
    hex::decode(text).ok()?.try_into().ok()
}

/// The time at which a request was signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SignedAt {
    /// Milliseconds since the epoch, if the time is UTC.
    utc_ms: i64,
    /// Whether the text may actually be local time.
    may_be_local: bool,
}

impl SignedAt {
    /// Parses either format; `None` if the text is malformed.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let compact = text.len() == 16 && text.as_bytes()[8] == b'T' && text.ends_with('Z');
        let is_long = text.len() >= 20 && matches!(text.as_bytes()[10], b'T' | b't' | b' ');
        let seconds = text.parse::<Timestamp>().ok()?.as_second();
        ((compact || is_long) && seconds >= 0).then_some(Self { utc_ms: seconds * 1_000, may_be_local: compact })
    }

    /// Whether the time is within `age_ms_max` of now. With `any_zone`, a possibly local time may match in any time
    /// zone.
    pub(crate) fn is_recent(self, now_ms: i64, age_ms_max: i64, any_zone: bool) -> bool {
        let age_ms = now_ms.saturating_sub(self.utc_ms);
        let ahead_ms = match any_zone && self.may_be_local {
            // Pick the zone that brings it closest to now.
            true => {
                let steps = (-age_ms).saturating_add(ZONE_STEP_MS / 2).div_euclid(ZONE_STEP_MS);
                steps.saturating_mul(ZONE_STEP_MS).clamp(ZONE_MIN_MS, ZONE_MAX_MS)
            }
            false => 0,
        };
        age_ms.saturating_add(ahead_ms).saturating_abs() <= age_ms_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Signature of the time `20231227T194619Z` with the secret `12345678`, computed with OpenSSL.
    const HEX: &str = "b78a646b41b898e9a4b565927a888b247ea32e86";

    fn text(hex: &str) -> String {
        format!("MQv2-HMAC-SHA1 Credential=abc, SignedHeaders=x-mq-date-time, Signature={hex}")
    }

    #[test]
    fn parses_every_clients_signature_format() {
        let upper = HEX.to_uppercase();
        for given in [
            text(HEX),
            text(&upper),
            text(HEX).replace("abc", "abc/region/service"),
            text(HEX).replace("abc", "abc//Rocketmq"),
            text(HEX).replace(", ", ","),
        ] {
            let signature = Signature::parse(&given).unwrap();
            assert_eq!(signature.access_key, "abc", "{given}");
            assert!(signature.is_of("12345678", "20231227T194619Z"), "{given}");
            assert!(!signature.is_of("12345679", "20231227T194619Z"));
            assert!(!signature.is_of("12345678", "20231227T194620Z"));
        }
    }

    #[test]
    fn malformed_signature_is_reported() {
        for (given, expected) in [
            (String::new(), "an algorithm"),
            ("Basic dXNlcg==".to_owned(), "Basic"),
            (text(HEX).replace("MQv2", "MQv3"), "MQv3"),
            (text(HEX).replace("abc", ""), "Credential"),
            (text(HEX).replace("Credential", "Cred"), "Credential"),
            (text(HEX).replace("x-mq-date-time", "x-mq-date"), "SignedHeaders"),
            (text(""), "40 hexadecimal"),
            (text(&HEX[1..]), "40 hexadecimal"),
            (text(&format!("{HEX}00")), "40 hexadecimal"),
            (text(&HEX.replace('b', "g")), "40 hexadecimal"),
            (text(&HEX.replace('b', "é")), "40 hexadecimal"),
        ] {
            let error = Signature::parse(&given).unwrap_err();
            assert!(error.contains(expected), "{given}: {error}");
        }
    }

    #[test]
    fn parses_both_time_formats() {
        for (text, expected) in [
            ("19700101T000000Z", Some(0)),
            ("20231227T194619Z", Some(1_703_706_379_000)),
            ("20240229T000000Z", Some(1_709_164_800_000)),
            ("2023-12-27T19:46:19Z", Some(1_703_706_379_000)),
            ("2023-12-27T19:46:19.123456789Z", Some(1_703_706_379_000)),
            ("2023-12-28T03:46:19.1+08:00", Some(1_703_706_379_000)),
            ("2023-12-27T14:16:19-05:30", Some(1_703_706_379_000)),
            ("20231327T194619Z", None),
            ("2023122xT194619Z", None),
            ("20231227T19461+Z", None),
            ("2023-12-27T19:46:19", None),
            ("2023-12-27T19:46:19+8", None),
            ("2023-12-27T19:46:19é", None),
            ("", None),
        ] {
            assert_eq!(SignedAt::parse(text).map(|at| at.utc_ms), expected, "{text}");
        }
    }

    #[test]
    fn a_time_is_recent_in_utc_or_in_some_time_zone() {
        const NOW: i64 = 1_703_706_379_000;
        let minutes = |minutes: i64| SignedAt { utc_ms: NOW - minutes * MINUTE_MS, may_be_local: true };
        // Age in minutes; whether it is within a minute in UTC; whether it is in any zone.
        for (age, utc, any) in [
            (0, true, true),
            (1, true, true),
            (-1, true, true),
            (3, false, false),
            (8 * 60, false, true),
            (-8 * 60, false, true),
            (-(5 * 60 + 45), false, true),
            (-(5 * 60 + 44), false, true),
            (-(5 * 60 + 40), false, false),
            (12 * 60 + 1, false, true),
            (12 * 60 + 15, false, false),
            (-14 * 60, false, true),
            (-15 * 60, false, false),
            (48 * 60, false, false),
        ] {
            let at = minutes(age);
            assert_eq!(at.is_recent(NOW, MINUTE_MS, false), utc, "{age} UTC");
            assert_eq!(at.is_recent(NOW, MINUTE_MS, true), any, "{age} in any zone");
            let exact = SignedAt { may_be_local: false, ..at };
            assert_eq!(exact.is_recent(NOW, MINUTE_MS, true), utc, "{age} with a zone of its own");
        }
    }
}
