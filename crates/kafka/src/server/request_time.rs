//! The quota `request_percentage` (KIP-124). Decoding a request and polling its handler count. Waiting does not.

use std::future::poll_fn;
use std::pin::Pin;

use duolog_broker::Quota;
use duolog_types::QuotaKind;
use tokio::time::Instant;

use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// An estimate for reading a request and writing its response, in microseconds.
const FIXED_COST_US: usize = 20;

/// Measures one request of a client that has the quota.
pub(super) struct RequestTime {
    server: ServerState,
    quota: Quota,
    started_at: Instant,
}

impl RequestTime {
    /// Throttles a request for the time of earlier ones. Returns `None` if the client has no quota.
    pub(super) fn start(server: &ServerState, context: &mut RequestContext) -> Option<Self> {
        let limiter = server.broker.metadata().quota_limiter();
        let quota = context.quota(limiter, QuotaKind::Request)?;
        context.throttle_ms = context.throttle().charge(limiter, quota, FIXED_COST_US);
        Some(Self { server: server.clone(), quota, started_at: Instant::now() })
    }

    /// Counts the time since the start, and then each poll of `response`.
    pub(super) fn measure<F: Future + Unpin>(self, mut response: F) -> impl Future<Output = F::Output> {
        self.charge_since(self.started_at);
        poll_fn(move |cx| {
            let polled_at = Instant::now();
            let poll = Pin::new(&mut response).poll(cx);
            self.charge_since(polled_at);
            poll
        })
    }

    fn charge_since(&self, start: Instant) {
        self.server.broker.metadata().quota_limiter().charge(self.quota, start.elapsed().as_micros() as usize);
    }
}
