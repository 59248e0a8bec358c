//! A request or a response, independent of its encoding.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::error::{RemotingError, Result};
use super::fields::Fields;
use super::{codes, lenient};

/// The version in this server's commands: that of RocketMQ 5.5.0.
pub(crate) const VERSION: i32 = 513;
/// The largest JSON body of a request. It has room for the locks of 10,000 queues with the longest topic name.
const JSON_BYTES_MAX: usize = 4 << 20;

/// What a command expects from its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Request,
    /// A request that gets no response.
    OneWay,
    Response,
}

/// RocketMQ's `RemotingCommand`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Command {
    /// The request code or the response code.
    pub(crate) code: i32,
    pub(crate) kind: Kind,
    /// Matches a response to its request. The connection sets it.
    pub(crate) opaque: i32,
    /// The sender's language, such as `JAVA` or `GO`.
    pub(crate) language: SmolStr,
    /// The sender's version number.
    pub(crate) version: i32,
    /// The text of an error.
    pub(crate) remark: Option<String>,
    pub(crate) fields: Fields,
    pub(crate) body: Bytes,
}

impl Command {
    pub(crate) fn new(kind: Kind, code: i32) -> Self {
        let language = SmolStr::new_static("JAVA");
        let fields = Fields::default();
        Self { code, kind, opaque: 0, language, version: VERSION, remark: None, fields, body: Bytes::new() }
    }

    pub(crate) fn response(code: i32) -> Self {
        Self::new(Kind::Response, code)
    }

    pub(crate) fn success() -> Self {
        Self::response(codes::SUCCESS)
    }

    pub(crate) fn is_from_go(&self) -> bool {
        self.language == "GO"
    }

    /// Sets a field.
    pub(crate) fn with(mut self, name: &str, value: impl Display) -> Self {
        self.fields.insert_display(name, value);
        self
    }

    pub(crate) fn with_body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    pub(crate) fn with_json(self, body: &impl Serialize) -> Self {
        self.with_body(serde_json::to_vec(body).expect("a body is plain data"))
    }

    /// A field, unless it is missing or empty.
    pub(crate) fn optional_text(&self, name: &str) -> Option<&str> {
        self.fields.get(name).filter(|value| !value.is_empty())
    }

    /// A required field.
    pub(crate) fn text(&self, name: &str) -> Result<&str> {
        self.optional_text(name).ok_or_else(|| missing(name))
    }

    /// A number, unless the field is missing or empty.
    pub(crate) fn optional<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let invalid = |text: &str| {
            RemotingError::unreadable(format!(
                "field {name} is \"{text:.80}\": expected {}",
                std::any::type_name::<T>()
            ))
        };
        self.optional_text(name).map(|text| text.parse().map_err(|_| invalid(text))).transpose()
    }

    /// A required number.
    pub(crate) fn field<T: FromStr>(&self, name: &str) -> Result<T> {
        self.optional(name)?.ok_or_else(|| missing(name))
    }

    /// A boolean. As in RocketMQ, the case is ignored, and any other text than `true` is false.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.optional_text(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// The body, as [`lenient`] JSON.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T> {
        let found = self.body.len();
        if found > JSON_BYTES_MAX {
            return Err(RemotingError::unreadable(format!(
                "the body has {found} bytes: expected at most {JSON_BYTES_MAX}"
            )));
        }
        lenient::from_slice(&self.body)
            .map_err(|error| RemotingError::unreadable(format!("invalid body: {:.200}", error.to_string())))
    }
}

impl From<RemotingError> for Command {
    fn from(error: RemotingError) -> Self {
        Self { remark: Some(error.remark), ..Self::response(error.code) }
    }
}

fn missing(name: &str) -> RemotingError {
    RemotingError::unreadable(format!("the request has no field {name}"))
}
