//! The subject of a certificate as Kafka sees it: RFC 2253, as Java's `X500Principal.getName()` writes it.

use x509_parser::asn1_rs::{Class, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// RFC 2253, section 2.3. Any other attribute, such as an email address, is written as `OID=#HEX`.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The last part of the name comes first.
pub(crate) fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts: Vec<_> = name.iter().map(|part| Vec::from_iter(part.iter().map(attribute)).join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(attribute)) {
        return format!("{keyword}={}", escaped(&text));
    }
    let encoded = attribute.attr_value().to_der_vec().unwrap_or_default();
    let digits: Vec<_> = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{}", keyword.unwrap_or(&oid), digits.concat())
}

/// `None` if the value is not a valid string. Replacing invalid bytes would give different subjects the same user.
fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = Some(attribute.attr_value()).filter(|value| value.class() == Class::Universal)?;
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::T61String | Tag::GeneralString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (pairs, []) = value.data.as_chunks() else { return None };
            char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => None,
    }
}

/// Java escapes more than the RFC requires: every `=` and `#`, and all spaces at both ends.
fn escaped(text: &str) -> String {
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let mut escaped = String::new();
    for (position, character) in text.char_indices() {
        match character {
            '\0' => escaped.push_str("\\00"),
            _ if "\"#+,;<=>\\".contains(character) || !inner.contains(&position) => escaped.extend(['\\', character]),
            _ => escaped.push(character),
        }
    }
    escaped
}
