//! The request header.
//!
//! ```text
//! 0          2         4                8
//! ┌──────────┬─────────┬────────────────┬───────────────────────┬──────────────────────────────┐
//! │ API key  │ version │ correlation id │ client id (i16 + UTF8)│ tagged fields (flexible only)│
//! └──────────┴─────────┴────────────────┴───────────────────────┴──────────────────────────────┘
//! ```

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use crate::protocol::schema::{self, SchemaError};

/// The first eight bytes, which every version of every API has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestHeader {
    pub(crate) api_key: i16,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

impl RequestHeader {
    /// Reads the first eight bytes; `None` when there are fewer.
    pub(crate) fn read(frame: &[u8]) -> Option<Self> {
        let bytes: [u8; 8] = frame.get(..8)?.try_into().ok()?;
        let [k0, k1, v0, v1, c0, c1, c2, c3] = bytes;
        Some(Self {
            api_key: i16::from_be_bytes([k0, k1]),
            version: i16::from_be_bytes([v0, v1]),
            correlation_id: i32::from_be_bytes([c0, c1, c2, c3]),
        })
    }

    /// Returns the position of the body. The API and version must be supported.
    pub(crate) fn body_position(self, api: ApiKey, frame: &Bytes) -> Result<usize, SchemaError> {
        let client_id = frame.get(8..10).ok_or(SchemaError::Short { position: 8, missing: 2 })?;
        let client_id_bytes = i16::from_be_bytes([client_id[0], client_id[1]]).max(0) as usize;
        let end = 10 + client_id_bytes;
        if end > frame.len() {
            return Err(SchemaError::Short { position: 10, missing: end - frame.len() });
        }
        if api.request_header_version(self.version) >= 2 { schema::skip_tagged_fields(frame, end) } else { Ok(end) }
    }
}
