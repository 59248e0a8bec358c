//! Shows keys and values as JSON, with the schemas of a Confluent-compatible registry.
//!
//! ```text
//! | 0x00 | schema id: 4 bytes, big-endian | Avro, JSON, or Protobuf after its message indexes |
//! ```
//!
//! Records and schemas come from clients. So a child process with limits does the work, and a failure concerns one record.
#![warn(missing_docs)]

mod avro;
mod json;
mod process;
mod protobuf;
mod registry;
mod schema;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use process::{COMMAND, serve};
use process::{Failure, Process};
use registry::Loaded;
pub use registry::{Registry, RegistryUrl};
use schema::Source;
use tokio::sync::OwnedMutexGuard;

/// A larger key or value is not decoded.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
const PREFIX_BYTES: usize = 5;

/// The schema id at the start of a key or a value. Other binary data may start with the same bytes.
#[must_use]
pub fn schema_id(payload: &[u8]) -> Option<u32> {
    let [0, id @ ..] = *payload.first_chunk::<PREFIX_BYTES>()? else { return None };
    u32::try_from(i32::from_be_bytes(id)).ok().filter(|id| *id > 0)
}

/// A key or a value with a schema id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    /// The registry's id.
    pub schema_id: u32,
    /// Compact JSON, or the reason why there is none.
    pub json: Result<String, String>,
}

/// The schemas that [`Registry::with_decoder`] has loaded.
pub struct Decoder {
    schemas: BTreeMap<u32, Loaded>,
    process: RefCell<OwnedMutexGuard<Process>>,
}

impl Decoder {
    /// Decodes a whole key or value; `None` if it has no schema id. It blocks for at most a few seconds of CPU time.
    #[must_use]
    pub fn decode(&self, payload: &[u8]) -> Option<Decoded> {
        self.decode_sized(payload, payload.len())
    }

    /// Like [`Self::decode`], for a key or value of `size` bytes. Above [`PAYLOAD_BYTES_MAX`], `payload` may be only its start.
    #[must_use]
    pub fn decode_sized(&self, payload: &[u8], size: usize) -> Option<Decoded> {
        let schema_id = schema_id(payload)?;
        let json = match self.schemas.get(&schema_id) {
            _ if size > PAYLOAD_BYTES_MAX => Err("only keys and values of up to 1 MiB are decoded".to_owned()),
            Some(Ok(source)) => self.decode_body(schema_id, source, &payload[PREFIX_BYTES..]),
            Some(Err(reason)) => Err(reason.clone()),
            None => Err(format!("schema {schema_id} was not loaded in time")),
        };
        Some(Decoded { schema_id, json })
    }

    fn decode_body(&self, id: u32, source: &Arc<Source>, body: &[u8]) -> Result<String, String> {
        if let Some(reason) = source.rejection.get() {
            return Err(reason.clone());
        }
        self.process.borrow_mut().decode(id, source, body).map_err(|failure| match failure {
            Failure::Schema(reason) => {
                source.rejection.get_or_init(|| format!("schema {id} cannot be used: {reason}")).clone()
            }
            Failure::Record(reason) => format!("the bytes cannot be read with schema {id}: {reason}"),
            Failure::Start(error) => format!("the decoder's process cannot start: {error}"),
            Failure::Timeout => "the decoder's process did not respond in time: try again".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests;
