//! The request header and the identity of the client.
//!
//! ```text
//! 0          2         4                8
//! ┌──────────┬─────────┬────────────────┬───────────────────────┬──────────────────────────────┐
//! │ API key  │ version │ correlation id │ client id (i16 + UTF8)│ tagged fields (flexible only)│
//! └──────────┴─────────┴────────────────┴───────────────────────┴──────────────────────────────┘
//! ```

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use crate::protocol::schema::{self, ShapeError};

/// Software name that Java clients send in ApiVersions (KIP-511).
const JAVA: &str = "apache-kafka-java";

/// The first eight bytes, which every version of every API has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestHead {
    pub(crate) api_key: i16,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

/// The client end of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    address: IpAddr,
    /// As reported by the client.
    is_java: Arc<AtomicBool>,
}

impl Peer {
    pub(crate) fn new(address: IpAddr) -> Self {
        Self { address, is_java: Arc::default() }
    }
}

/// The sender of a request, as shown in consumer groups.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    peer: Peer,
    client_id: Bytes,
}

impl Caller {
    /// Reads the caller from a frame with a validated header.
    pub(crate) fn read(peer: &Peer, frame: &Bytes) -> Self {
        let length = frame.get(8..10).map_or(0, |bytes| i16::from_be_bytes([bytes[0], bytes[1]]).max(0) as usize);
        let end = (10 + length).min(frame.len());
        Self { peer: peer.clone(), client_id: frame.slice(end.min(10)..end) }
    }

    /// `client.id`; empty when there is none.
    pub(crate) fn client_id(&self) -> String {
        String::from_utf8_lossy(&self.client_id).into_owned()
    }

    /// The address in Kafka's format.
    pub(crate) fn host(&self) -> String {
        format!("/{}", self.peer.address.to_canonical())
    }

    /// Records the client's software name for the rest of the connection.
    pub(crate) fn introduce(&self, software: &str) {
        self.peer.is_java.store(software == JAVA, Ordering::Relaxed);
    }

    pub(crate) fn is_java(&self) -> bool {
        self.peer.is_java.load(Ordering::Relaxed)
    }
}

impl RequestHead {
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
    pub(crate) fn body_position(self, api: ApiKey, frame: &Bytes) -> Result<usize, ShapeError> {
        let client_id = frame.get(8..10).ok_or(ShapeError::Short { position: 8, missing: 2 })?;
        let client_id_bytes = i16::from_be_bytes([client_id[0], client_id[1]]).max(0) as usize;
        let end = 10 + client_id_bytes;
        if end > frame.len() {
            return Err(ShapeError::Short { position: 10, missing: end - frame.len() });
        }
        if api.request_header_version(self.version) >= 2 { schema::skip_tagged_fields(frame, end) } else { Ok(end) }
    }
}
