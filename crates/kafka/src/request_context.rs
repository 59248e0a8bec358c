//! What a handler knows about a request besides its body: the header, the client and the memory permit.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use duolog_broker::resources::{Client, Reservation};
use duolog_broker::{Quota, QuotaLimiter, SentSequences, ShareConnection};
use duolog_types::{QuotaKind, Session};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::protocol::frame::Frame;
use crate::protocol::header::RequestHeader;
use crate::throttle::Throttle;

/// The client end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) session: Arc<Session>,
    connection: Arc<ConnectionState>,
}

/// What the requests of a connection share.
#[derive(Debug)]
struct ConnectionState {
    address: IpAddr,
    /// As reported by the client.
    is_librdkafka: AtomicBool,
    metadata_requested_at: Mutex<Option<Instant>>,
    throttle: Throttle,
    share: ShareConnection,
    sent_sequences: SentSequences,
}

impl Peer {
    pub(crate) fn new(address: IpAddr, session: Session) -> Self {
        let connection = ConnectionState {
            address,
            is_librdkafka: AtomicBool::new(false),
            metadata_requested_at: Mutex::default(),
            throttle: Throttle::default(),
            share: ShareConnection::default(),
            sent_sequences: SentSequences::default(),
        };
        Self { session: Arc::new(session), connection: Arc::new(connection) }
    }

    pub(crate) fn throttle(&self) -> &Throttle {
        &self.connection.throttle
    }
}

/// One request. It holds the request's memory permit until the response is built.
pub(crate) struct RequestContext {
    pub(crate) header: RequestHeader,
    /// Size of the request without its header.
    pub(crate) body_bytes: usize,
    /// The least `throttle_time_ms` of the response, for `request_percentage` and `controller_mutation_rate`.
    pub(crate) throttle_ms: i32,
    /// The connection, as the holder of memory.
    pub(crate) client: Client,
    /// The authenticated client.
    pub(crate) session: Arc<Session>,
    connection: Arc<ConnectionState>,
    /// A slice of the frame.
    client_id: Bytes,
    permit: Option<Reservation>,
}

impl RequestContext {
    /// Creates the context of a frame with a validated header.
    pub(crate) fn new(peer: &Peer, header: RequestHeader, frame: Frame, body_bytes: usize) -> Self {
        let length = frame.bytes.get(8..10).map_or(0, |bytes| i16::from_be_bytes([bytes[0], bytes[1]]).max(0) as usize);
        let end = (10 + length).min(frame.bytes.len());
        let client_id = frame.bytes.slice(end.min(10)..end);
        let client = frame.permit.client().clone();
        client.name(|| String::from_utf8_lossy(&client_id));
        Self {
            header,
            body_bytes,
            throttle_ms: 0,
            client,
            session: peer.session.clone(),
            connection: peer.connection.clone(),
            client_id,
            permit: Some(frame.permit),
        }
    }

    /// Takes the memory permit and clears the client id, which references the frame. A handler that can wait long drops
    /// the request and then the permit.
    pub(crate) fn take_permit(&mut self) -> Option<Reservation> {
        self.client_id = Bytes::new();
        self.permit.take()
    }

    /// `client.id`; empty when there is none.
    pub(crate) fn client_id(&self) -> String {
        String::from_utf8_lossy(&self.client_id).into_owned()
    }

    /// Records a Metadata request, and returns the time of the previous one on this connection.
    pub(crate) fn note_metadata_request(&self) -> Option<Instant> {
        self.connection.metadata_requested_at.lock().replace(Instant::now())
    }

    /// The name of the listener that accepted the connection.
    pub(crate) fn listener(&self) -> &str {
        &self.session.listener
    }

    /// The client's quota, if it has one. Call it before [`Self::take_permit`].
    pub(crate) fn quota(&self, limiter: &QuotaLimiter, kind: QuotaKind) -> Option<Quota> {
        limiter.quota(kind, self.session.principal.name(), || String::from_utf8_lossy(&self.client_id))
    }

    /// The throttle of the request's connection.
    pub(crate) fn throttle(&self) -> &Throttle {
        &self.connection.throttle
    }

    /// Closes the connection's share sessions when the connection and its requests have ended.
    pub(crate) fn share(&self) -> &ShareConnection {
        &self.connection.share
    }

    /// What idempotent producers have sent on the connection.
    pub(crate) fn sent_sequences(&self) -> &SentSequences {
        &self.connection.sent_sequences
    }

    /// The address in Kafka's format.
    pub(crate) fn host(&self) -> String {
        format!("/{}", self.connection.address.to_canonical())
    }

    /// Records the client's software (KIP-511) for the rest of the connection. A library that wraps librdkafka may replace its
    /// name, but usually mentions it in the version or keeps its default client id.
    pub(crate) fn introduce(&self, name: &str, version: &str) {
        let is_librdkafka = name.starts_with("confluent-kafka")
            || [name, version, self.client_id().as_str()].iter().any(|text| text.contains("rdkafka"));
        self.connection.is_librdkafka.store(is_librdkafka, Ordering::Relaxed);
    }

    pub(crate) fn is_librdkafka(&self) -> bool {
        self.connection.is_librdkafka.load(Ordering::Relaxed)
    }
}
