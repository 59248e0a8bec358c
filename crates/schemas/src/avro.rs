//! Avro as JSON for people: a union shows only its value, and logical types show their meaning.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;

use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{Name, ResolvedSchema};
use apache_avro::types::Value;
use apache_avro::{BigDecimal, Schema, util};
use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::ser::Error;
use serde::{Serialize, Serializer};

use crate::json;
use crate::schema::Source;

/// The memory of one decoded record.
const ALLOCATION_BYTES_MAX: usize = 32 << 20;
/// A level of a recursive record counts three times: as a union, a reference and a record.
const DEPTH_MAX: usize = 128;
/// Limits the bits and the scale of a decimal, whose conversion takes quadratic time.
const DECIMAL_MAX: u64 = 4_096;
const DAY_SECONDS: i64 = 86_400;

pub(crate) struct AvroSchema {
    root: Schema,
    references: Vec<Schema>,
}

impl AvroSchema {
    pub(crate) fn parse(source: &Source) -> Result<Self, String> {
        // Only the first call of each has an effect.
        util::max_allocation_bytes(ALLOCATION_BYTES_MAX);
        util::max_decode_recursion_depth(DEPTH_MAX);
        let references = source.references.iter().map(|(_, text)| text);
        let (root, references) = Schema::parse_str_with_list(&source.text, references).map_err(text)?;
        let schema = Self { root, references };
        schema.resolve()?;
        Ok(schema)
    }

    fn resolve(&self) -> Result<ResolvedSchema<'_>, String> {
        ResolvedSchema::new_with_schemata(self.references.iter().chain([&self.root]).collect()).map_err(text)
    }

    pub(crate) fn decode(&self, mut body: &[u8]) -> Result<String, String> {
        // The serializers write such a value without its length.
        if matches!(self.root, Schema::Bytes) {
            return json::build(|json| BASE64_STANDARD.encode(body).serialize(json));
        }
        let resolved = self.resolve()?;
        let names = resolved.get_names().clone();
        let reader =
            GenericDatumReader::builder(&self.root).resolved_writer_schemata(resolved).build().map_err(text)?;
        let value = reader.read_value(&mut body).map_err(|error| match error.details() {
            // The library's own texts advise a programmer.
            Details::MemoryAllocation { .. } => "its value is too large".to_owned(),
            Details::DecodeRecursionLimit { .. } => "its value is nested too deeply".to_owned(),
            _ => text(error),
        })?;
        if !body.is_empty() {
            return Err(format!("{} bytes follow the value", body.len()));
        }
        json::build(|json| Typed { value: &value, schema: &self.root, names: &names }.serialize(json))
    }
}

fn text(error: impl Display) -> String {
    error.to_string()
}

/// A value with its schema, which has the scale of a decimal.
struct Typed<'a> {
    value: &'a Value,
    schema: &'a Schema,
    names: &'a HashMap<Name, &'a Schema>,
}

impl Serialize for Typed<'_> {
    fn serialize<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        let typed = |value, schema| Typed { value, schema, names: self.names };
        let mismatch = || S::Error::custom("a value does not have the type of its schema");
        match (self.value, self.schema) {
            (value, Schema::Ref { name }) => typed(value, self.names.get(name).ok_or_else(mismatch)?).serialize(json),
            (Value::Record(values), Schema::Record(record)) => {
                let fields = values.iter().zip(&record.fields);
                json.collect_map(fields.map(|((name, value), field)| (name, typed(value, &field.schema))))
            }
            (Value::Array(items), Schema::Array(array)) => {
                json.collect_seq(items.iter().map(|item| typed(item, &array.items)))
            }
            (Value::Map(items), Schema::Map(map)) => {
                json.collect_map(BTreeMap::from_iter(items.iter().map(|(key, item)| (key, typed(item, &map.types)))))
            }
            (Value::Union(index, value), Schema::Union(union)) => {
                typed(value, union.variants().get(*index as usize).ok_or_else(mismatch)?).serialize(json)
            }
            (Value::Decimal(digits), Schema::Decimal(schema)) => {
                decimal(&BigDecimal::new(digits.clone().into(), i64::try_from(schema.scale).unwrap_or(i64::MAX)), json)
            }
            (Value::Record(_) | Value::Array(_) | Value::Map(_) | Value::Union(..) | Value::Decimal(_), _) => {
                Err(mismatch())
            }
            (Value::BigDecimal(number), _) => decimal(number, json),
            (Value::Null, _) => json.serialize_unit(),
            (Value::Boolean(value), _) => value.serialize(json),
            (Value::Int(number) | Value::TimeMillis(number), _) => number.serialize(json),
            (Value::Long(number) | Value::TimeMicros(number), _) => number.serialize(json),
            (Value::Float(number), _) if number.is_finite() => number.serialize(json),
            (Value::Double(number), _) if number.is_finite() => number.serialize(json),
            (Value::Float(number), _) => json.collect_str(number),
            (Value::Double(number), _) => json.collect_str(number),
            (Value::String(text) | Value::Enum(_, text), _) => text.serialize(json),
            (Value::Bytes(bytes) | Value::Fixed(_, bytes), _) => BASE64_STANDARD.encode(bytes).serialize(json),
            (Value::Uuid(uuid), _) => json.collect_str(uuid),
            (Value::Duration(span), _) => json.collect_map([
                ("months", u32::from(span.months())),
                ("days", span.days().into()),
                ("milliseconds", span.millis().into()),
            ]),
            (Value::Date(days), _) => match Timestamp::from_second(i64::from(*days) * DAY_SECONDS) {
                Ok(start) => json.collect_str(&TimeZone::UTC.to_datetime(start).date()),
                Err(_) => days.serialize(json),
            },
            (Value::TimestampMillis(count), _) => time(*count, 1_000, "Z", json),
            (Value::TimestampMicros(count), _) => time(*count, 1_000_000, "Z", json),
            (Value::TimestampNanos(count), _) => time(*count, 1_000_000_000, "Z", json),
            (Value::LocalTimestampMillis(count), _) => time(*count, 1_000, "", json),
            (Value::LocalTimestampMicros(count), _) => time(*count, 1_000_000, "", json),
            (Value::LocalTimestampNanos(count), _) => time(*count, 1_000_000_000, "", json),
        }
    }
}

/// A string, because many readers of JSON would round a number.
fn decimal<S: Serializer>(number: &BigDecimal, json: S) -> Result<S::Ok, S::Error> {
    let (digits, scale) = number.as_bigint_and_scale();
    if digits.bits().max(scale.unsigned_abs()) > DECIMAL_MAX {
        return Err(S::Error::custom("a decimal has too many digits"));
    }
    number.to_plain_string().serialize(json)
}

/// A time beyond the year 9999 stays a number.
fn time<S: Serializer>(count: i64, per_second: i64, zone: &str, json: S) -> Result<S::Ok, S::Error> {
    let nanoseconds = count.rem_euclid(per_second) * (1_000_000_000 / per_second);
    match Timestamp::new(count.div_euclid(per_second), nanoseconds as i32) {
        Ok(time) => json.collect_str(&format_args!("{}{zone}", TimeZone::UTC.to_datetime(time))),
        Err(_) => count.serialize(json),
    }
}
