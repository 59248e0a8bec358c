//! The values of an audit event: bounded, and without secrets.

use std::fmt::{self, Display, Write};

use duolog_types::{GROUP_CONFIG_KEYS, TOPIC_CONFIG_KEYS, topic_config_name};
use serde_json::Value;

const HIDDEN: &str = "(hidden)";
pub(super) const TRUNCATED: &str = " (truncated)";

/// Items that spaces separate.
#[derive(Debug, Default)]
pub struct Text(String);

impl Text {
    /// A longer text is truncated, and says so.
    pub const BYTES_MAX: usize = 64 << 10;

    /// Adds an item that has no secret.
    pub fn push(&mut self, item: impl Display) {
        let separator = if self.0.is_empty() { "" } else { " " };
        // An error means that the text is full.
        let _ = write!(self, "{separator}{item}");
    }

    /// Adds `name=value`.
    pub fn field(&mut self, name: &str, value: impl fmt::Debug) {
        self.push(format_args!("{name}={value:?}"));
    }

    /// Adds a config or a RocketMQ attribute. The value of an unknown one is hidden: it may be a password that was meant for Kafka.
    pub fn config(&mut self, key: &str, value: Option<&str>) {
        match value {
            Some(value) => self.field(key, if is_config(key) { value } else { HIDDEN }),
            None => self.push(key),
        }
    }

    /// Adds a request body, without credentials and without the values of unknown configs.
    pub fn json(&mut self, mut body: Value) {
        redact(&mut body, false);
        self.push(body);
    }

    /// All items.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = Self::BYTES_MAX.checked_sub(self.0.len()).ok_or(fmt::Error)?;
        self.0.push_str(&text[..text.floor_char_boundary(room)]);
        if text.len() > room {
            self.0.push_str(TRUNCATED);
        }
        Ok(())
    }
}

fn is_config(key: &str) -> bool {
    let key = key.trim_start_matches(['+', '-']);
    topic_config_name(key).is_some() || TOPIC_CONFIG_KEYS.iter().chain(GROUP_CONFIG_KEYS).any(|known| known.name == key)
}

fn redact(value: &mut Value, has_configs: bool) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, has_configs)),
        Value::Object(members) => {
            for (key, value) in members {
                let name = key.to_ascii_lowercase();
                let is_hidden = if has_configs || name.contains('.') {
                    !is_config(key)
                } else {
                    ["password", "secret", "token"].into_iter().any(|word| name.contains(word))
                };
                if is_hidden {
                    *value = HIDDEN.into();
                } else {
                    redact(value, matches!(name.as_str(), "set" | "configs" | "attributes"));
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_known_configs_show_their_values() {
        let mut text = Text::default();
        text.config("retention.ms", Some("shown"));
        text.config("sasl.jaas.config", Some("classified"));
        text.json(json!([{"secretKey": "classified", "attributes": {"+message.type": "shown", "pin": "classified"}}]));
        assert_eq!(["shown", "classified"].map(|word| text.as_str().matches(word).count()), [2, 0], "{text:?}");
    }

    #[test]
    fn long_text_is_truncated_once() {
        let mut text = Text::default();
        text.push("€".repeat(Text::BYTES_MAX));
        text.push("more");
        assert!(text.as_str().ends_with("€ (truncated)") && text.as_str().len() <= Text::BYTES_MAX + TRUNCATED.len());
    }
}
