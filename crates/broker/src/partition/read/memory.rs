//! The memory of a response, from before its records are read until the front end counts it.

use std::time::Duration;

use duolog_resources::{Client, PoolKind, Reservation};
use tokio::time::timeout;

/// What a read waits for. Its first batch is read whatever its size, and this covers the default `max.message.bytes`.
pub(super) const FIRST_BYTES: usize = 1 << 20;
/// This many responses of the largest size fit the pool.
const RESPONSES_MIN: usize = 8;
/// Clients allow three seconds beyond the time of their long poll.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The reservation of one request.
pub(crate) struct ReadMemory {
    reservation: Reservation,
    /// The size of the records that the request has read.
    held_bytes: usize,
}

impl ReadMemory {
    pub(crate) fn new(client: &Client) -> Self {
        Self { reservation: client.count(PoolKind::Responses, 0), held_bytes: 0 }
    }

    /// Waits for the memory of a first batch. Returns `false` if the caller must not read now. It MUST hold no records.
    pub(crate) async fn wait(&mut self) -> bool {
        self.hold(0);
        let reserving = self.reservation.client().reserve(PoolKind::Responses, FIRST_BYTES.min(self.bytes_max() / 2));
        let reserved = timeout(WAIT_MAX, reserving).await;
        reserved.map(|reservation| self.reservation = reservation).is_ok()
    }

    /// Reserves what is available now of `bytes` more, and returns it.
    pub(crate) fn allow(&mut self, bytes: usize) -> usize {
        self.reservation.grow_to(self.held_bytes.saturating_add(bytes).min(self.bytes_max()));
        (self.reservation.bytes() - self.held_bytes).min(bytes)
    }

    /// Sets the size of all records that were read, and releases the rest.
    pub(crate) fn hold(&mut self, bytes: usize) {
        self.held_bytes = bytes;
        self.reservation.resize(bytes);
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn bytes_max(&self) -> usize {
        self.reservation.client().limit_bytes(PoolKind::Responses) / RESPONSES_MIN
    }
}
