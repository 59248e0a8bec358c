//! Frames, with a JSON or a binary header. All integers are big-endian.
//!
//! ```text
//! frame    length of the rest (4) │ header form (1) │ header length (3) │ header │ body
//! JSON     {"code":310,"extFields":{"a":"g"},"flag":0,"language":"JAVA","opaque":92,"remark":"…","version":513}
//! binary   code (2) │ language (1) │ version (2) │ opaque (4) │ flag (4) │ remark (4 + bytes) │ fields (4 + bytes)
//! field    name (2 + bytes) │ value (4 + bytes)
//! ```
//!
//! Invalid UTF-8 in a header is replaced, as the Java clients do.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes};
use duolog_frontend::handshake::{TLS_HANDSHAKE, UNEXPECTED_TLS};
use serde::de::{self, DeserializeSeed, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use smol_str::{SmolStr, ToSmolStr};

use super::command::{Command, Kind};
use super::fields::Fields;
use super::json::variant_name;
use super::lenient;

/// The size of a frame's length field.
pub(crate) const LENGTH_BYTES: usize = 4;
/// The largest frame, without its length field. The Java clients have the same limit (`frameMaxLength`).
const FRAME_BYTES_MAX: usize = 16 << 20;
/// Enough for 32 KiB of message properties in which JSON escapes every byte.
const HEADER_BYTES_MAX: usize = 256 << 10;
/// The largest body that fits in a frame with any header.
pub(crate) const BODY_BYTES_MAX: usize = FRAME_BYTES_MAX - HEADER_BYTES_MAX;
/// The largest requests of clients have about 25 fields.
const FIELDS_MAX: usize = 128;
/// Room for the fields of a send or a pull.
const EXPECTED_FIELDS: usize = 16;
const EXPECTED_FIELD_BYTES: usize = 384;
/// The size of the header form and the header length.
const MARK_BYTES: usize = 4;

/// Bits of `flag`.
const RESPONSE: i32 = 1;
const ONE_WAY: i32 = 2;

/// The request codes of pop. The binary header has only their low 16 bits, which match no other request code.
const WIDE_CODES: RangeInclusive<i32> = 200_050..=200_151;

/// The languages, by their number in the binary header.
const LANGUAGES: [&str; 14] = [
    "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP", "OMS", "RUST",
    "NODE_JS",
];
const OTHER_LANGUAGE: usize = 7;

/// The encoding of a header. Clients read both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderForm {
    Json = 0,
    Binary = 1,
}

/// Why bytes are not a frame. The connection cannot continue after any of these.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("frame length {0}: expected {MARK_BYTES} to {FRAME_BYTES_MAX} bytes of RocketMQ's remoting protocol")]
    Length(usize),
    #[error("{UNEXPECTED_TLS}")]
    Tls,
    #[error("header form {0}: expected 0 (JSON) or 1 (binary)")]
    Form(u8),
    #[error("header length {0}: expected at most {HEADER_BYTES_MAX} bytes")]
    HeaderLength(usize),
    #[error("the header has more than {FIELDS_MAX} fields")]
    Fields,
    #[error("the header is truncated")]
    Truncated,
    #[error("invalid JSON header: {0:.200}")]
    Json(String),
}

/// Validates the length field of a frame.
pub(crate) fn frame_length(field: [u8; LENGTH_BYTES]) -> Result<usize, FrameError> {
    match u32::from_be_bytes(field) as usize {
        length @ MARK_BYTES..=FRAME_BYTES_MAX => Ok(length),
        _ if field.starts_with(&[TLS_HANDSHAKE, 3]) => Err(FrameError::Tls),
        length => Err(FrameError::Length(length)),
    }
}

/// Decodes a frame without its length field. `keep` copies or shares the part of the frame that is the body.
pub(crate) fn decode(mut frame: &[u8], keep: impl FnOnce(&[u8]) -> Bytes) -> Result<(Command, HeaderForm), FrameError> {
    let [form, high, middle, low] = take_array::<MARK_BYTES>(&mut frame)?;
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    if length > HEADER_BYTES_MAX {
        return Err(FrameError::HeaderLength(length));
    }
    let header = take(&mut frame, length)?;
    let (mut command, form) = match form {
        0 => (decode_json(header)?, HeaderForm::Json),
        1 => (decode_binary(header)?, HeaderForm::Binary),
        other => return Err(FrameError::Form(other)),
    };
    command.body = keep(frame);
    Ok((command, form))
}

/// Appends a frame up to its body, which the caller must write next.
pub(crate) fn encode_head(command: &Command, form: HeaderForm, out: &mut Vec<u8>) {
    let start = out.len();
    out.put_bytes(0, LENGTH_BYTES + MARK_BYTES);
    let header_start = out.len();
    match form {
        HeaderForm::Json => encode_json(command, out),
        HeaderForm::Binary => encode_binary(command, out),
    }
    let header_bytes = out.len() - header_start;
    let mut lengths = &mut out[start..header_start];
    lengths.put_u32((MARK_BYTES + header_bytes + command.body.len()) as u32);
    lengths.put_u8(form as u8);
    lengths.put_uint(header_bytes as u64, MARK_BYTES - 1);
}

/// Decodes the remoting frame at the start of `bytes` and encodes it again, for the fuzz target. `None` if the frame is
/// invalid or incomplete.
#[must_use]
pub fn reencode_remoting_frame(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let length = frame_length(take_array(&mut bytes).ok()?).ok()?;
    let (command, form) = decode(bytes.get(..length)?, Bytes::copy_from_slice).ok()?;
    let mut frame = Vec::new();
    encode_head(&command, form, &mut frame);
    frame.extend_from_slice(&command.body);
    Some(frame)
}

fn kind_of(flag: i32) -> Kind {
    match (flag & RESPONSE != 0, flag & ONE_WAY != 0) {
        (true, _) => Kind::Response,
        (false, true) => Kind::OneWay,
        (false, false) => Kind::Request,
    }
}

fn flag_of(kind: Kind) -> i32 {
    match kind {
        Kind::Request => 0,
        Kind::OneWay => ONE_WAY,
        Kind::Response => RESPONSE,
    }
}

fn text(bytes: &[u8]) -> Cow<'_, str> {
    // The strict check is much faster.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

fn decode_json(header: &[u8]) -> Result<Command, FrameError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Header {
        code: i32,
        ext_fields: Option<JsonFields>,
        flag: Option<i32>,
        #[serde(default, deserialize_with = "language")]
        language: Option<SmolStr>,
        opaque: Option<i32>,
        remark: Option<String>,
        version: Option<i32>,
    }
    // The strict parser needs only one pass.
    let header: Header = serde_json::from_str(&text(header))
        .or_else(|_| lenient::from_slice(header))
        .map_err(|error| FrameError::Json(error.to_string()))?;
    Ok(Command {
        code: header.code,
        kind: kind_of(header.flag.unwrap_or(0)),
        opaque: header.opaque.unwrap_or(0),
        language: header.language.unwrap_or(SmolStr::new_static(LANGUAGES[OTHER_LANGUAGE])),
        version: header.version.unwrap_or(0),
        remark: header.remark.filter(|remark| !remark.is_empty()),
        fields: header.ext_fields.map(|fields| fields.0).unwrap_or_default(),
        body: Bytes::new(),
    })
}

fn encode_json(command: &Command, out: &mut Vec<u8>) {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Header<'a> {
        code: i32,
        #[serde(skip_serializing_if = "Option::is_none")]
        ext_fields: Option<&'a Fields>,
        flag: i32,
        language: &'a str,
        opaque: i32,
        #[serde(skip_serializing_if = "Option::is_none")]
        remark: Option<&'a str>,
        version: i32,
    }
    let header = Header {
        code: command.code,
        ext_fields: Some(&command.fields).filter(|fields| !fields.is_empty()),
        flag: flag_of(command.kind),
        language: &command.language,
        opaque: command.opaque,
        remark: command.remark.as_deref(),
        version: command.version,
    };
    serde_json::to_writer(out, &header).expect("a header is plain data");
}

fn language<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SmolStr>, D::Error> {
    Scalar(|text: &str| variant_name(text, &LANGUAGES).into()).deserialize(deserializer)
}

/// The members of `extFields` that are not null.
struct JsonFields(Fields);

impl<'de> Deserialize<'de> for JsonFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Fields::with_capacity(EXPECTED_FIELDS, EXPECTED_FIELD_BYTES)))
    }
}

impl<'de> Visitor<'de> for JsonFields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Self, A::Error> {
        while let Some(name) = members.next_key::<SmolStr>()? {
            members.next_value_seed(Scalar(|value: &str| self.0.insert(&name, value)))?;
            if self.0.len() > FIELDS_MAX {
                return Err(de::Error::custom(FrameError::Fields));
            }
        }
        Ok(self)
    }
}

/// Passes on a string, or the text of an integer or a boolean, and skips null. RocketMQ's broker accepts these as field values.
struct Scalar<F>(F);

impl<'de, T, F: FnOnce(&str) -> T> DeserializeSeed<'de> for Scalar<F> {
    type Value = Option<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<T, F: FnOnce(&str) -> T> Visitor<'_> for Scalar<F> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, an integer or a boolean")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Option<T>, E> {
        Ok(None)
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Option<T>, E> {
        Ok(Some(self.0(value)))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Option<T>, E> {
        self.visit_str(&value.to_smolstr())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Option<T>, E> {
        self.visit_str(&value.to_smolstr())
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Option<T>, E> {
        self.visit_str(&value.to_smolstr())
    }
}

fn decode_binary(mut header: &[u8]) -> Result<Command, FrameError> {
    let code = i32::from(i16::from_be_bytes(take_array(&mut header)?));
    let [language] = take_array::<1>(&mut header)?;
    let version = i32::from(i16::from_be_bytes(take_array(&mut header)?));
    let opaque = i32::from_be_bytes(take_array(&mut header)?);
    let kind = kind_of(i32::from_be_bytes(take_array(&mut header)?));
    let remark = take_sized(&mut header)?;
    let mut entries = take_sized(&mut header)?;
    let mut fields = Fields::with_capacity(EXPECTED_FIELDS, entries.len());
    while !entries.is_empty() {
        let length = usize::from(u16::from_be_bytes(take_array(&mut entries)?));
        let name = text(take(&mut entries, length)?);
        fields.insert(&name, &text(take_sized(&mut entries)?));
        if fields.len() > FIELDS_MAX {
            return Err(FrameError::Fields);
        }
    }
    let wide_code = (*WIDE_CODES.start() & !0xFFFF) | code;
    Ok(Command {
        code: if kind != Kind::Response && WIDE_CODES.contains(&wide_code) { wide_code } else { code },
        kind,
        opaque,
        language: LANGUAGES.get(usize::from(language)).copied().unwrap_or(LANGUAGES[OTHER_LANGUAGE]).into(),
        version,
        remark: (!remark.is_empty()).then(|| text(remark).into_owned()),
        fields,
        body: Bytes::new(),
    })
}

fn encode_binary(command: &Command, out: &mut Vec<u8>) {
    fn put_sized(out: &mut Vec<u8>, text: &str) {
        out.put_u32(text.len() as u32);
        out.put_slice(text.as_bytes());
    }
    out.put_i16(command.code as i16);
    out.put_u8(LANGUAGES.iter().position(|name| *name == command.language).unwrap_or(OTHER_LANGUAGE) as u8);
    out.put_i16(command.version as i16);
    out.put_i32(command.opaque);
    out.put_i32(flag_of(command.kind));
    put_sized(out, command.remark.as_deref().unwrap_or_default());
    out.put_u32(command.fields.iter().map(|(name, value)| 2 + name.len() + 4 + value.len()).sum::<usize>() as u32);
    for (name, value) in command.fields.iter() {
        out.put_u16(name.len() as u16);
        out.put_slice(name.as_bytes());
        put_sized(out, value);
    }
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], FrameError> {
    let (taken, rest) = bytes.split_at_checked(count).ok_or(FrameError::Truncated)?;
    *bytes = rest;
    Ok(taken)
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], FrameError> {
    Ok(take(bytes, N)?.try_into().expect("the slice has the array's length"))
}

/// Takes a four-byte length and that many bytes.
fn take_sized<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], FrameError> {
    let length = u32::from_be_bytes(take_array(bytes)?) as usize;
    take(bytes, length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(command: &Command, form: HeaderForm) -> Vec<u8> {
        let mut frame = Vec::new();
        encode_head(command, form, &mut frame);
        frame.extend_from_slice(&command.body);
        frame
    }

    fn decoded(frame: &[u8]) -> Result<(Command, HeaderForm), FrameError> {
        decode(&frame[LENGTH_BYTES..], Bytes::copy_from_slice)
    }

    fn from_json(header: &str) -> Result<Command, FrameError> {
        decode_json(header.as_bytes())
    }

    #[test]
    fn both_forms_keep_every_part() {
        for form in [HeaderForm::Json, HeaderForm::Binary] {
            for kind in [Kind::Request, Kind::OneWay, Kind::Response] {
                let command = Command { opaque: -7, remark: Some("é\"".to_owned()), ..Command::new(kind, 310) };
                let command = command.with("i", "KEYS\u{1}k\u{2}").with("empty", "").with_body("body");
                let frame = encoded(&command, form);
                assert_eq!(frame_length(*frame.first_chunk().unwrap()), Ok(frame.len() - LENGTH_BYTES));
                assert_eq!(decoded(&frame), Ok((command, form)));
            }
        }
    }

    #[test]
    fn responses_have_the_documented_layout() {
        let response = Command { opaque: 9, ..Command::response(22) };
        let json = br#"{"code":22,"flag":1,"language":"JAVA","opaque":9,"version":513}"#;
        assert_eq!(encoded(&response, HeaderForm::Json), [&[0, 0, 0, 67, 0, 0, 0, 63][..], &json[..]].concat());
        let binary = b"\0\0\0\x22\x01\0\0\x1d\0\x16\0\x02\x01\0\0\0\x09\0\0\0\x01\0\0\0\0\0\0\0\x08\0\x01k\0\0\0\x01vb";
        assert_eq!(encoded(&response.with("k", "v").with_body("b"), HeaderForm::Binary), binary);
    }

    #[test]
    fn json_members_may_be_null_missing_or_unquoted() {
        let go = r#"{"code":106,"language":"GO","version":317,"opaque":3,"flag":0,"remark":"","extFields":null}"#;
        let expected = Command { language: "GO".into(), version: 317, opaque: 3, ..Command::new(Kind::Request, 106) };
        assert_eq!(from_json(go), Ok(expected));
        let loose = from_json(r#"{"code":1,"x":[{}],"extFields":{"a":-1,"b":2,"c":true,"d":null}}"#).unwrap();
        assert_eq!(loose.fields, Command::success().with("a", -1).with("b", 2).with("c", true).fields);
        assert_eq!(from_json(r#"{"code":"106","language":9,"version":"317","opaque":"3","flag":"0"}"#), from_json(go));
        for invalid in ["", "{}", r#"{"code":"x"}"#, r#"{"code":1,"extFields":{"a":{}}}"#] {
            assert!(matches!(from_json(invalid), Err(FrameError::Json(_))), "{invalid}");
        }
    }

    #[test]
    fn binary_header_restores_the_codes_of_pop() {
        for code in [200_050, 200_051, 200_053, 200_151, 3_001, 10, -1] {
            let frame = encoded(&Command::new(Kind::Request, code), HeaderForm::Binary);
            assert_eq!(decoded(&frame).unwrap().0.code, code);
        }
    }

    #[test]
    fn limits_are_enforced() {
        for (field, expected) in [
            ([0, 0, 0, 3], Err(FrameError::Length(3))),
            ([1, 0, 0, 0], Ok(FRAME_BYTES_MAX)),
            ([1, 0, 0, 1], Err(FrameError::Length(FRAME_BYTES_MAX + 1))),
            ([TLS_HANDSHAKE, 3, 1, 2], Err(FrameError::Tls)),
        ] {
            assert_eq!(frame_length(field), expected);
        }
        assert_eq!(decoded(&[0, 0, 0, 4, 2, 0, 0, 0]), Err(FrameError::Form(2)));
        assert_eq!(decoded(&[0, 0, 0, 4, 0, 4, 0, 1]), Err(FrameError::HeaderLength(HEADER_BYTES_MAX + 1)));
        let full = (0..FIELDS_MAX).fold(Command::success(), |command, index| command.with(&index.to_string(), ""));
        for form in [HeaderForm::Json, HeaderForm::Binary] {
            assert!(decoded(&encoded(&full, form)).is_ok());
            let error = decoded(&encoded(&full.clone().with("more", ""), form)).unwrap_err();
            assert!(error.to_string().contains("more than 128 fields"), "{error}");
        }
    }

    #[test]
    fn truncated_binary_header_is_rejected() {
        let frame = encoded(&Command::success().with("name", "value"), HeaderForm::Binary);
        let header = &frame[LENGTH_BYTES + MARK_BYTES..];
        for length in 0..header.len() {
            assert_eq!(decode_binary(&header[..length]), Err(FrameError::Truncated), "{length}");
        }
    }
}
