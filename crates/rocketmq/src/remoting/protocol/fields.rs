//! The fields of a command's own header (`extFields`). They share one buffer, because every send has a dozen.

use std::fmt::{self, Display, Write};
use std::ops::Range;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

/// Room for the fields of most responses.
const RESPONSE_FIELDS: usize = 4;
const RESPONSE_BYTES: usize = 96;

/// A map from names to texts, in the order of the names.
#[derive(Clone, Default)]
pub(crate) struct Fields {
    /// Each name, followed by its value. A replaced field stays.
    text: String,
    fields: Vec<Field>,
}

#[derive(Clone)]
struct Field {
    /// See [`prefix_of`].
    prefix: u64,
    name: Range<usize>,
    value_end: usize,
}

/// The first bytes of a name, as a number with their order. It decides most comparisons.
fn prefix_of(name: &str) -> u64 {
    name.bytes().zip((0..u64::BITS).step_by(8).rev()).fold(0, |prefix, (byte, shift)| prefix | u64::from(byte) << shift)
}

impl Fields {
    /// Makes room for `count` fields whose names and values have `bytes` in all.
    pub(crate) fn with_capacity(count: usize, bytes: usize) -> Self {
        Self { text: String::with_capacity(bytes), fields: Vec::with_capacity(count) }
    }

    pub(crate) fn len(&self) -> usize {
        self.fields.len()
    }

    /// The size of the buffer, which includes replaced and removed fields.
    pub(crate) fn size_bytes(&self) -> usize {
        self.text.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let field = &self.fields[self.position(name).ok()?];
        Some(&self.text[field.name.end..field.value_end])
    }

    /// The names and their values.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.fields.iter().map(|field| (&self.text[field.name.clone()], &self.text[field.name.end..field.value_end]))
    }

    /// Sets a field.
    pub(crate) fn insert(&mut self, name: &str, value: &str) {
        self.insert_with(name, |text| text.push_str(value));
    }

    /// Sets a field to the text of a value.
    pub(crate) fn insert_display(&mut self, name: &str, value: impl Display) {
        if self.fields.capacity() == 0 {
            *self = Self::with_capacity(RESPONSE_FIELDS, RESPONSE_BYTES);
        }
        self.insert_with(name, |text| write!(text, "{value}").expect("a string grows"));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if let Ok(position) = self.position(name) {
            self.fields.remove(position);
        }
    }

    fn insert_with(&mut self, name: &str, append_value: impl FnOnce(&mut String)) {
        let start = self.text.len();
        self.text.push_str(name);
        append_value(&mut self.text);
        let field = Field { prefix: prefix_of(name), name: start..start + name.len(), value_end: self.text.len() };
        match self.position(name) {
            Ok(position) => self.fields[position] = field,
            Err(position) => self.fields.insert(position, field),
        }
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        let prefix = prefix_of(name);
        let rest = |field: &Field| self.text.as_bytes()[field.name.clone()].cmp(name.as_bytes());
        self.fields.binary_search_by(|field| field.prefix.cmp(&prefix).then_with(|| rest(field)))
    }
}

impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Fields {}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

/// The form between nodes. [`super::codec`] reads those of clients.
impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::with_capacity(RESPONSE_FIELDS, RESPONSE_BYTES))
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of strings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = entries.next_entry::<SmolStr, SmolStr>()? {
            self.insert(&name, &value);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Names share long prefixes, and some end in zero bytes.
        #[test]
        fn fields_behave_as_a_sorted_map(changes in prop::collection::vec(("(queueOff)?[ab\0é]{0,3}", prop::option::of("[xé]{0,3}")), 0..40)) {
            let (mut fields, mut map) = (Fields::default(), BTreeMap::new());
            for (name, value) in &changes {
                match value {
                    Some(value) => (fields.insert(name, value), map.insert(name.as_str(), value.as_str())),
                    None => (fields.remove(name), map.remove(name.as_str())),
                };
            }
            for (name, _) in &changes {
                prop_assert_eq!(fields.get(name), map.get(name.as_str()).copied());
            }
            let json = serde_json::to_string(&fields).unwrap();
            prop_assert_eq!(&json, &serde_json::to_string(&map).unwrap());
            prop_assert_eq!(serde_json::from_str::<Fields>(&json).unwrap(), fields);
        }
    }
}
