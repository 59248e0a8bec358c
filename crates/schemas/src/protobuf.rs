//! Protobuf in its JSON mapping, with the field names of the schema.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost::encoding::decode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions};
use prost_types::FileDescriptorProto;
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::json;
use crate::schema::Source;

/// The registry gives the root file no name.
const ROOT: &str = "schema-of-the-record.proto";
const JSON_OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);

/// Files that Confluent's serializers import without a reference. Only their options and types matter.
const BUILT_IN: [(&str, &str); 2] = [
    (
        "confluent/meta.proto",
        r#"syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
           message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
           extend google.protobuf.FileOptions { Meta file_meta = 1088; }
           extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
           extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
           extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
           extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        r#"syntax = "proto3"; package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"#,
    ),
];

pub(crate) struct ProtobufSchema(FileDescriptor);

/// The contents of the files, by name. No file is read from a disk.
struct Files(BTreeMap<String, Contents>);

enum Contents {
    Text(String),
    /// Some serializers register an encoded descriptor.
    Descriptor(Vec<u8>),
}

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.get(name) {
            Some(Contents::Text(text)) => File::from_source(name, text),
            Some(Contents::Descriptor(bytes)) => {
                let file = FileDescriptorProto::decode(&bytes[..]).map_err(protox::Error::new)?;
                Ok(File::from_file_descriptor_proto(FileDescriptorProto { name: Some(name.to_owned()), ..file }))
            }
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

impl ProtobufSchema {
    pub(crate) fn parse(source: &Source) -> Result<Self, String> {
        let references = source.references.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        let mut files = BTreeMap::new();
        for (name, text) in BUILT_IN.into_iter().chain(references).chain([(ROOT, source.text.as_str())]) {
            let descriptor = BASE64_STANDARD.decode(text);
            files.insert(
                name.to_owned(),
                descriptor.map_or_else(|_| Contents::Text(text.to_owned()), Contents::Descriptor),
            );
        }
        let mut compiler = Compiler::with_file_resolver(Files(files));
        compiler.open_file(ROOT).map_err(|error| error.to_string())?;
        Ok(Self(compiler.descriptor_pool().get_file_by_name(ROOT).expect("the file was compiled")))
    }

    pub(crate) fn decode(&self, mut body: &[u8]) -> Result<String, String> {
        let descriptor = self.message(&mut body).ok_or("the message indexes name no message")?;
        let message = DynamicMessage::decode(descriptor, body).map_err(|error| error.to_string())?;
        json::build(|json| message.serialize_with_options(json, &JSON_OPTIONS))
    }

    /// Reads the path to the message: its length, then an index per level, as zigzag varints. The empty path means the first message.
    fn message(&self, body: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut next = || decode_varint(body).ok().filter(|n| n % 2 == 0).and_then(|n| usize::try_from(n / 2).ok());
        let length = next()?;
        let mut message = self.0.messages().nth(if length == 0 { 0 } else { next()? })?;
        for _ in 1..length {
            // The entries of maps are messages too, which a schema's text does not show.
            let child = message.child_messages().filter(|child| !child.is_map_entry()).nth(next()?)?;
            message = child;
        }
        Some(message)
    }
}
