//! The replacement of invalid UTF-8 in a request.
//!
//! Clients in C and Go send the bytes of a string as they are. Kafka reads invalid ones as U+FFFD, but kafka-protocol fails.
//! That character has three bytes, so the lengths before it change too.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::protocol::output::Output;

/// The longest string that Kafka reads or writes.
const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// Limit on the replaced strings of a request, which its memory permit does not cover.
const REPLACED_BYTES_MAX: usize = 4 << 20;

/// The changes to a body.
#[derive(Default)]
pub(super) struct Replacements {
    /// By their start: the end of the old bytes, and the new bytes.
    edits: BTreeMap<usize, (usize, BytesMut)>,
    replaced_bytes: usize,
}

impl Replacements {
    /// Replaces a string if it is invalid. `field` includes its length. A string beyond the limits stays, so decoding fails.
    pub(super) fn string(&mut self, field: Range<usize>, content: &[u8], is_compact: bool) {
        if content.len() <= STRING_BYTES_MAX
            && self.replaced_bytes < REPLACED_BYTES_MAX
            && let Cow::Owned(text) = String::from_utf8_lossy(content)
            && text.len() <= STRING_BYTES_MAX
        {
            let mut encoded = Output::new(BytesMut::new(), is_compact);
            encoded.string(&text);
            self.replaced_bytes += text.len();
            self.edits.insert(field.start, (field.end, encoded.buffer));
        }
    }

    /// Corrects the size of the tagged field that was walked last. It had `bytes` bytes.
    pub(super) fn tagged_field(&mut self, size_field: Range<usize>, bytes: usize) {
        let inner = self.edits.range(size_field.end..);
        let new_bytes = inner.fold(bytes, |bytes, (start, (end, new))| bytes + new.len() - (end - start));
        if new_bytes != bytes {
            let mut encoded = Output::new(BytesMut::new(), true);
            encoded.uvarint(new_bytes);
            self.edits.insert(size_field.start, (size_field.end, encoded.buffer));
        }
    }

    /// `None` without changes.
    pub(super) fn apply(self, body: &[u8]) -> Option<Bytes> {
        let mut parts = Vec::new();
        let mut position = 0;
        for (start, (end, new)) in &self.edits {
            parts.extend([&body[position..*start], new]);
            position = *end;
        }
        parts.push(&body[position..]);
        (!self.edits.is_empty()).then(|| parts.concat().into())
    }
}
