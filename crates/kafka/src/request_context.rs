//! What a handler knows about a request besides its body: the header, the client and the memory permit.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use duolog_broker::resources::{Client, Reservation};
use duolog_broker::{Quota, QuotaLimiter, ShareConnection};
use duolog_types::{QuotaKind, Session};

use crate::protocol::frame::Frame;
use crate::protocol::header::RequestHeader;
use crate::throttle::Throttle;

/// The client end of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    address: IpAddr,
    pub(crate) session: Arc<Session>,
    /// As reported by the client.
    is_librdkafka: Arc<AtomicBool>,
    pub(crate) throttle: Arc<Throttle>,
    share: Arc<ShareConnection>,
}

impl Peer {
    pub(crate) fn new(address: IpAddr, session: Session) -> Self {
        Self {
            address,
            session: Arc::new(session),
            is_librdkafka: Arc::default(),
            throttle: Arc::default(),
            share: Arc::default(),
        }
    }
}

/// One request. It holds the request's memory permit until the response is built.
pub(crate) struct RequestContext {
    pub(crate) header: RequestHeader,
    /// Size of the request without its header.
    pub(crate) body_bytes: usize,
    /// The encoded fields of the request that kafka-protocol does not know.
    pub(crate) added_fields: Vec<u8>,
    /// The least `throttle_time_ms` of the response, for `request_percentage` and `controller_mutation_rate`.
    pub(crate) throttle_ms: i32,
    /// Closes the connection's share sessions when the connection and its requests have ended.
    pub(crate) share: Arc<ShareConnection>,
    /// The connection, as the holder of memory.
    pub(crate) client: Client,
    /// The authenticated client.
    pub(crate) session: Arc<Session>,
    address: IpAddr,
    is_librdkafka: Arc<AtomicBool>,
    throttle: Arc<Throttle>,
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
        let Peer { address, session, is_librdkafka, throttle, share } = peer.clone();
        Self {
            header,
            body_bytes,
            added_fields: Vec::new(),
            throttle_ms: 0,
            share,
            client,
            session,
            address,
            is_librdkafka,
            throttle,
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
        &self.throttle
    }

    /// The address in Kafka's format.
    pub(crate) fn host(&self) -> String {
        format!("/{}", self.address.to_canonical())
    }

    /// Records the client's software (KIP-511) for the rest of the connection. A library that wraps librdkafka may replace its
    /// name, but usually mentions it in the version or keeps its default client id.
    pub(crate) fn introduce(&self, name: &str, version: &str) {
        let is_librdkafka = name.starts_with("confluent-kafka")
            || [name, version, self.client_id().as_str()].iter().any(|text| text.contains("rdkafka"));
        self.is_librdkafka.store(is_librdkafka, Ordering::Relaxed);
    }

    pub(crate) fn is_librdkafka(&self) -> bool {
        self.is_librdkafka.load(Ordering::Relaxed)
    }
}
