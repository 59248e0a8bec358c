//! A parsed schema of any format.

use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use crate::avro::AvroSchema;
use crate::json;
use crate::protobuf::ProtobufSchema;

/// The registry's `schemaType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

/// The texts of a schema.
#[derive(Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) format: Format,
    pub(crate) text: String,
    /// The names and texts of the schemas that it refers to. Each follows those that it needs.
    pub(crate) references: Vec<(String, String)>,
    /// Why it cannot be parsed. An attempt may take seconds, so there is only one.
    #[serde(skip)]
    pub(crate) rejection: OnceLock<String>,
}

impl Source {
    pub(crate) fn size_bytes(&self) -> usize {
        self.text.len() + self.references.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>()
    }
}

pub(crate) enum Schema {
    Avro(Box<AvroSchema>),
    Protobuf(ProtobufSchema),
    /// Such a record describes itself, and is not validated.
    Json,
}

impl Schema {
    pub(crate) fn parse(source: &Source) -> Result<Self, String> {
        match source.format {
            Format::Avro => AvroSchema::parse(source).map(|schema| Self::Avro(Box::new(schema))),
            Format::Protobuf => ProtobufSchema::parse(source).map(Self::Protobuf),
            Format::Json => Ok(Self::Json),
        }
    }

    /// `body` follows the schema id.
    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, String> {
        match self {
            Self::Avro(schema) => schema.decode(body),
            Self::Protobuf(schema) => schema.decode(body),
            Self::Json => json::compact(body),
        }
    }
}
