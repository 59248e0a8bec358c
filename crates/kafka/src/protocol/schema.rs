//! Request schemas, and a validator that runs before kafka-protocol decodes a request.
//!
//! kafka-protocol limits an array's length only by the remaining bytes, and a decoded element can be a hundred times as large
//! as that byte. So a large request could take gigabytes. The validator requires that every array fits in the remaining
//! bytes and that array elements and tagged fields total at most [`ELEMENTS_MAX`]. It is cheap because it reads only
//! lengths and skips the contents, including records.
//!
//! Invariant: the decoder reads an accepted request at the same positions as the validator. A known tagged field must
//! therefore have exactly the size that it claims.

use bytes::Bytes;

use crate::protocol::utf8::Replacements;

/// Limit on the total of array elements and tagged fields in a request.
pub(crate) const ELEMENTS_MAX: usize = 200_000;

/// Wire type of a field.
#[derive(Debug)]
pub(crate) enum Kind {
    /// A fixed number of bytes.
    Fixed(usize),
    /// A string, nullable or not.
    String,
    /// Bytes or records, nullable or not.
    Bytes,
    /// An array, nullable or not.
    Array(&'static Kind),
    /// An array of structures, nullable or not.
    Structs(&'static [Field]),
    /// A structure.
    Struct(&'static [Field]),
    /// A structure after a presence byte: 1 present, −1 null.
    NullableStruct(&'static [Field]),
}

/// A field and the versions that have it.
#[derive(Debug)]
pub(crate) struct Field {
    /// The name in Kafka's protocol guide.
    name: &'static str,
    kind: Kind,
    version_min: i16,
    version_max_inclusive: i16,
    tag: Option<u32>,
}

/// A request schema.
#[derive(Debug)]
pub(crate) struct Schema {
    /// First version with compact lengths and tagged fields.
    pub(crate) flexible_from: i16,
    /// Fields in wire order. Tagged fields may be listed anywhere.
    pub(crate) fields: &'static [Field],
}

/// A field of every version.
pub(crate) const fn field(name: &'static str, kind: Kind) -> Field {
    Field { name, kind, version_min: 0, version_max_inclusive: i16::MAX, tag: None }
}

impl Field {
    /// Only from this version on.
    pub(crate) const fn from(self, version: i16) -> Self {
        Self { version_min: version, ..self }
    }

    /// Only up to this version.
    pub(crate) const fn until(self, version_inclusive: i16) -> Self {
        Self { version_max_inclusive: version_inclusive, ..self }
    }

    /// A tagged field.
    pub(crate) const fn tagged(self, tag: u32) -> Self {
        Self { tag: Some(tag), ..self }
    }

    fn is_in(&self, version: i16) -> bool {
        (self.version_min..=self.version_max_inclusive).contains(&version)
    }
}

pub(crate) const BOOL: Kind = Kind::Fixed(1);
pub(crate) const INT8: Kind = Kind::Fixed(1);
pub(crate) const INT16: Kind = Kind::Fixed(2);
pub(crate) const INT32: Kind = Kind::Fixed(4);
pub(crate) const INT64: Kind = Kind::Fixed(8);
pub(crate) const UUID: Kind = Kind::Fixed(16);

/// Schema validation errors.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SchemaError {
    /// The request ends within a field.
    #[error("truncated field: expected {missing} more bytes at byte {position}")]
    Short {
        /// Byte position.
        position: usize,
        /// Minimum number of missing bytes.
        missing: usize,
    },
    /// An invalid length.
    #[error("invalid length {found} at byte {position}")]
    Length {
        /// Byte position.
        position: usize,
        /// The length read.
        found: i64,
    },
    /// Too many elements.
    #[error("more than {ELEMENTS_MAX} array elements and tagged fields")]
    TooManyElements,
}

/// A schema error in the body of a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {error}")]
pub(crate) struct FieldError {
    field: &'static str,
    error: SchemaError,
}

/// Validates a body against its schema. Trailing bytes are ignored, as in Kafka.
pub(crate) fn check(shape: &Schema, version: i16, body: &[u8]) -> Result<(), FieldError> {
    let mut walk = SchemaWalker::new(shape, version, body);
    walk.fields(shape.fields).map_err(|error| FieldError { field: walk.failed.unwrap_or("tagged fields"), error })
}

/// Copies a valid body, with U+FFFD in place of the bytes of its strings that are not UTF-8. `None` if nothing is replaced.
pub(crate) fn replace_invalid_utf8(shape: &Schema, version: i16, body: &[u8]) -> Option<Bytes> {
    let mut walk =
        SchemaWalker { replacements: Some(Replacements::default()), ..SchemaWalker::new(shape, version, body) };
    walk.fields(shape.fields).ok()?;
    walk.replacements?.apply(body)
}

/// Returns the end of the tagged fields that start at `position`. Used for request headers.
pub(crate) fn skip_tagged_fields(bytes: &[u8], position: usize) -> Result<usize, SchemaError> {
    let mut walk = SchemaWalker { position, ..SchemaWalker::new(&Schema { flexible_from: 0, fields: &[] }, 0, bytes) };
    walk.tagged_fields(&[])?;
    Ok(walk.position)
}

struct SchemaWalker<'a> {
    bytes: &'a [u8],
    position: usize,
    elements_left: usize,
    /// The innermost field with an error.
    failed: Option<&'static str>,
    flexible: bool,
    version: i16,
    /// `None` if the contents of strings are skipped.
    replacements: Option<Replacements>,
}

impl<'a> SchemaWalker<'a> {
    fn new(shape: &Schema, version: i16, bytes: &'a [u8]) -> Self {
        let flexible = version >= shape.flexible_from;
        Self { bytes, position: 0, elements_left: ELEMENTS_MAX, failed: None, flexible, version, replacements: None }
    }

    fn fields(&mut self, fields: &[Field]) -> Result<(), SchemaError> {
        let version = self.version;
        for field in fields.iter().filter(|f| f.tag.is_none() && f.is_in(version)) {
            self.field(field)?;
        }
        if self.flexible { self.tagged_fields(fields) } else { Ok(()) }
    }

    fn field(&mut self, field: &Field) -> Result<(), SchemaError> {
        self.kind(&field.kind).inspect_err(|_| self.failed = self.failed.or(Some(field.name)))
    }

    fn kind(&mut self, kind: &Kind) -> Result<(), SchemaError> {
        match kind {
            Kind::Fixed(bytes) => self.skip(*bytes),
            Kind::String => {
                let start = self.position;
                let bytes = if self.flexible { self.compact_length()? } else { self.int16_length()? };
                self.skip(bytes)?;
                if let Some(replacements) = &mut self.replacements {
                    replacements.string(
                        start..self.position,
                        &self.bytes[self.position - bytes..self.position],
                        self.flexible,
                    );
                }
                Ok(())
            }
            Kind::Bytes => {
                let bytes = if self.flexible { self.compact_length()? } else { self.int32_length()? };
                self.skip(bytes)
            }
            Kind::Array(element) => self.array(element),
            Kind::Structs(fields) => self.array(&Kind::Struct(fields)),
            Kind::Struct(fields) => self.fields(fields),
            Kind::NullableStruct(fields) => match self.byte()? {
                1 => self.fields(fields),
                0xff => Ok(()),
                found => Err(SchemaError::Length { position: self.position - 1, found: i64::from(found) }),
            },
        }
    }

    fn array(&mut self, element: &Kind) -> Result<(), SchemaError> {
        let count = if self.flexible { self.compact_length()? } else { self.int32_length()? };
        let left = self.bytes.len() - self.position;
        // Every element takes at least one byte, so the count cannot exceed the remaining bytes.
        if count > left {
            return Err(SchemaError::Short { position: self.position, missing: count - left });
        }
        self.count(count)?;
        for _ in 0..count {
            self.kind(element)?;
        }
        Ok(())
    }

    fn tagged_fields(&mut self, fields: &[Field]) -> Result<(), SchemaError> {
        let count = self.uvarint()?;
        for _ in 0..count {
            self.count(1)?;
            let tag = self.uvarint()?;
            let size_position = self.position;
            let bytes = self.uvarint()? as usize;
            let known = fields.iter().find(|f| f.tag == Some(tag) && f.is_in(self.version));
            let begin = self.position;
            match known {
                None => self.skip(bytes)?,
                Some(field) => {
                    self.field(field)?;
                    if self.position - begin != bytes {
                        return Err(SchemaError::Length { position: begin, found: bytes as i64 });
                    }
                    if let Some(replacements) = &mut self.replacements {
                        replacements.tagged_field(size_position..begin, bytes);
                    }
                }
            }
        }
        Ok(())
    }

    fn count(&mut self, elements: usize) -> Result<(), SchemaError> {
        self.elements_left = self.elements_left.checked_sub(elements).ok_or(SchemaError::TooManyElements)?;
        Ok(())
    }

    fn skip(&mut self, bytes: usize) -> Result<(), SchemaError> {
        let left = self.bytes.len() - self.position;
        if bytes > left {
            return Err(SchemaError::Short { position: self.position, missing: bytes - left });
        }
        self.position += bytes;
        Ok(())
    }

    fn byte(&mut self) -> Result<u8, SchemaError> {
        self.skip(1)?;
        Ok(self.bytes[self.position - 1])
    }

    fn int16_length(&mut self) -> Result<usize, SchemaError> {
        let position = self.position;
        self.skip(2)?;
        let found = i16::from_be_bytes(self.bytes[position..position + 2].try_into().expect("two bytes"));
        length(position, i64::from(found))
    }

    fn int32_length(&mut self) -> Result<usize, SchemaError> {
        let position = self.position;
        self.skip(4)?;
        let found = i32::from_be_bytes(self.bytes[position..position + 4].try_into().expect("four bytes"));
        length(position, i64::from(found))
    }

    /// A compact length is encoded as length + 1; 0 means null.
    fn compact_length(&mut self) -> Result<usize, SchemaError> {
        Ok((self.uvarint()? as usize).saturating_sub(1))
    }

    fn uvarint(&mut self) -> Result<u32, SchemaError> {
        let begin = self.position;
        let mut value: u64 = 0;
        for i in 0..5 {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte < 0x80 {
                return u32::try_from(value).map_err(|_| SchemaError::Length { position: begin, found: value as i64 });
            }
        }
        Err(SchemaError::Length { position: begin, found: value as i64 })
    }
}

/// −1 means null.
fn length(position: usize, found: i64) -> Result<usize, SchemaError> {
    match found {
        -1 => Ok(0),
        _ => usize::try_from(found).map_err(|_| SchemaError::Length { position, found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA: Schema = Schema {
        flexible_from: 1,
        fields: &[
            field("topics", Kind::Structs(&[field("name", Kind::String)])),
            field("tagged", INT32).tagged(0),
            field("added", INT8).from(2),
        ],
    };

    #[test]
    fn impossible_counts_are_rejected() {
        for (version, body, expected) in [
            (0, &b"\0\0\0\x01\0\x02ab"[..], Ok(())),
            (0, b"\xff\xff\xff\xff", Ok(())),
            (0, b"\x7f\xff\xff\xff\0\0", Err(SchemaError::Short { position: 4, missing: 0x7fff_ffff - 2 })),
            (0, b"\xff\xff\xff\xfe", Err(SchemaError::Length { position: 0, found: -2 })),
            (1, b"\x02\x03ab\0\0", Ok(())),
            (1, b"\x02\x03ab\0\x01\x00\x04abcd", Ok(())),
            (1, b"\x02\x03ab\0\x01\x00\x05abcde", Err(SchemaError::Length { position: 8, found: 5 })),
            (1, b"\x02\x03ab\0\x01\x09\x02xy", Ok(())),
            (1, b"\xff\xff\xff\xff\x0f", Err(SchemaError::Short { position: 5, missing: u32::MAX as usize - 1 })),
            (1, b"\xff\xff\xff\xff\x1f", Err(SchemaError::Length { position: 0, found: 0x1_ffff_ffff })),
            (2, b"\x01", Err(SchemaError::Short { position: 1, missing: 1 })),
        ] {
            assert_eq!(
                check(&SCHEMA, version, body).map_err(|failed| failed.error),
                expected,
                "version {version}, {body:?}"
            );
        }
    }

    #[test]
    fn lengths_grow_with_replaced_strings() {
        const TAGGED: Schema = Schema {
            flexible_from: 1,
            fields: &[field("data", Kind::Bytes), field("a", Kind::String), field("b", Kind::String).tagged(0)],
        };
        let replace = |version, parts: &[&[u8]]| replace_invalid_utf8(&TAGGED, version, &parts.concat());
        assert_eq!(replace(0, &[b"\0\0\0\x01\xff\0\x02\xf6n"]).unwrap(), b"\0\0\0\x01\xff\0\x04\xef\xbf\xbdn"[..]);
        let expected = [b"\0\x04\xef\xbf\xbd\x01\0\x98\x01\x97\x01", "\u{fffd}".repeat(50).as_bytes()].concat();
        assert_eq!(replace(1, &[b"\0\x02\xff\x01\0\x33\x33", &[0xff; 50]]).unwrap(), expected);
        assert_eq!(replace(0, &[b"\0\0\0\0\x30\0", &[0xff; 0x3000]]), None, "the length would overflow");
    }

    #[test]
    fn too_many_small_elements_are_rejected() {
        let count = ELEMENTS_MAX + 1;
        let mut body = (count as i32).to_be_bytes().to_vec();
        body.resize(body.len() + 2 * count, 0);
        assert_eq!(check(&SCHEMA, 0, &body), Err(FieldError { field: "topics", error: SchemaError::TooManyElements }));
    }
}
