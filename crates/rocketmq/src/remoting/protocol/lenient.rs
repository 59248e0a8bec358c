//! JSON with the conversions of RocketMQ's parser, on which clients in other languages than Java rely.
//!
//! | expected | also accepted |
//! |---|---|
//! | integer | a string with an integer; the suffix `.0`; an empty string for 0 |
//! | boolean | 0 and 1, and a string with either form |
//! | string | a number or a boolean |
//! | enum | the position of a variant, so variants must have the order of RocketMQ's |
//! | member with a default | null |

use std::collections::BTreeMap;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::value::RawValue;
use serde_json::{Error, Result};

/// Reads a document. Invalid UTF-8 is replaced, and the terminator of a C string is ignored.
///
/// `T` must not be recursive, because only its depth bounds the recursion.
pub(crate) fn from_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    T::deserialize(Lenient(serde_json::from_str(String::from_utf8_lossy(json).trim_end_matches('\0'))?))
}

struct Lenient<'de>(&'de RawValue);

impl Lenient<'_> {
    fn unquoted(&self) -> &str {
        self.0.get().trim_matches('"')
    }

    fn is_null(&self) -> bool {
        self.0.get() == "null"
    }
}

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.unquoted() {
            "true" | "1" => visitor.visit_bool(true),
            "false" | "0" => visitor.visit_bool(false),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_i64(visitor)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.unquoted().trim_end_matches(".0").parse() {
            Ok(number) => visitor.visit_i64(number),
            Err(_) if self.unquoted().is_empty() => visitor.visit_i64(0),
            Err(_) => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.0.get().starts_with(['"', '[', '{']) || self.is_null() {
            true => self.deserialize_any(visitor),
            false => visitor.visit_str(self.0.get()),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(SeqDeserializer::new(Vec::<&RawValue>::deserialize(self.0)?.into_iter().map(Lenient)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let entries = BTreeMap::<String, &RawValue>::deserialize(self.0)?;
        visitor.visit_map(MapDeserializer::new(entries.into_iter().map(|(key, value)| (key, Lenient(value)))))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        let members = BTreeMap::<String, Option<&RawValue>>::deserialize(self.0)?;
        visitor.visit_map(MapDeserializer::new(
            members.into_iter().filter_map(|(name, value)| Some((name, Lenient(value?)))),
        ))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.unquoted().parse::<u32>() {
            Ok(position) => visitor.visit_enum(position.into_deserializer()),
            Err(_) => self.0.deserialize_enum(name, variants, visitor),
        }
    }

    forward_to_deserialize_any! {
        i8 i16 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct identifier
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    enum Mode {
        Pull,
        Pop,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Item {
        id: i32,
        name: String,
        on: Option<bool>,
        mode: Option<Mode>,
    }

    fn read(members: &str) -> Result<Item> {
        from_slice::<Vec<Item>>(format!(" [ {{{members}}} ]\n").as_bytes()).map(|mut items| items.remove(0))
    }

    #[test]
    fn values_are_converted_to_the_expected_type() {
        for members in [
            r#""id":-7,"name":"1\u0032","on":true,"mode":"Pop""#,
            r#""id":"-7","name":12,"on":"true","mode":1"#,
            r#""id" : 0, "id" : -7 , "name" : 12 , "on" : 1, "mode" : "1", "unknown" : [{}]"#,
        ] {
            let expected = Item { id: -7, name: "12".to_owned(), on: Some(true), mode: Some(Mode::Pop) };
            assert_eq!(read(members).unwrap(), expected, "{members}");
        }
        assert_eq!(read(r#""id":null,"name":null,"on":null"#).unwrap(), Item::default());
    }

    #[test]
    fn map_values_are_converted_in_a_c_string() {
        let map: BTreeMap<String, i64> = from_slice(concat!(r#"{"a":"7","b":30.0,"c":""}"#, "\0").as_bytes()).unwrap();
        assert_eq!(map.into_values().collect::<Vec<_>>(), [7, 30, 0]);
    }

    #[test]
    fn values_without_a_conversion_are_rejected() {
        for members in [r#""id":"x""#, r#""id":"2147483648""#, r#""name":[]"#, r#""on":2"#, r#""mode":2"#, r#""id":"#] {
            assert!(read(members).is_err(), "{members}");
        }
    }

    #[test]
    fn depth_of_a_kept_value_is_limited() {
        let error = from_slice::<serde_json::Value>(("[".repeat(200) + &"]".repeat(200)).as_bytes()).unwrap_err();
        assert!(error.to_string().contains("recursion limit"), "{error}");
    }
}
