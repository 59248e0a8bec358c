//! JSON text of limited size and depth.

use std::io::{self, Write};

use serde::de::IgnoredAny;
use serde_json::ser::Formatter;

/// Field names repeat in each item of a list, so the text can be far larger than its record.
const BYTES_MAX: usize = 4 << 20;
const DEPTH_MAX: usize = 100;

pub(crate) type Serializer = serde_json::Serializer<Text, Depth>;

/// Returns what `write` has serialized.
pub(crate) fn build(write: impl FnOnce(&mut Serializer) -> serde_json::Result<()>) -> Result<String, String> {
    let mut serializer = Serializer::with_formatter(Text(Vec::new()), Depth(0));
    write(&mut serializer).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(serializer.into_inner().0).expect("JSON is UTF-8"))
}

/// Removes the white space between the tokens of a JSON text. Its numbers and the order of its keys stay as written.
pub(crate) fn compact(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| error.to_string())?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |c: &char| {
        is_in_string ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    };
    Ok(text.chars().filter(is_kept).collect())
}

pub(crate) struct Text(Vec<u8>);

impl Write for Text {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > BYTES_MAX {
            return Err(io::Error::other("the JSON would exceed 4 MiB"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of open objects.
pub(crate) struct Depth(usize);

impl Formatter for Depth {
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > DEPTH_MAX {
            return Err(io::Error::other(format!("objects are nested more than {DEPTH_MAX} deep")));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 -= 1;
        writer.write_all(b"}")
    }
}
