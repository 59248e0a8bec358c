//! The audit event of a request that changes something. The guard of the routes starts it, and the JSON extractor adds the body.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::Request;
use axum::http::StatusCode;
use duolog_admin_api::ErrorCode;
use duolog_security::audit::{Change, Outcome, Text};
use duolog_types::Session;

/// The event is written when its last clone is dropped.
#[derive(Clone)]
pub(super) struct AuditEvent(Arc<Mutex<Change>>);

impl AuditEvent {
    /// Starts the event, and adds it to the request's extensions.
    pub(super) fn begin(session: &Session, request: &mut Request) -> Self {
        let mut change = Change::new(session, request.method().as_str());
        change.values.push(request.uri().path());
        let event = Self(Arc::new(Mutex::new(change)));
        request.extensions_mut().insert(event.clone());
        event
    }

    pub(super) fn add_body(&self, body: serde_json::Value) {
        self.change().values.json(body);
    }

    pub(super) fn discard(&self) {
        self.change().values = Text::default();
    }

    pub(super) fn finish(self, status: StatusCode) {
        let mut change = self.change();
        if status.is_success() {
            change.outcome = Outcome::Succeeded;
            return;
        }
        change.errors.push(status);
        if ![ErrorCode::TimedOut.status(), ErrorCode::Internal.status()].contains(&status.as_u16()) {
            change.outcome = Outcome::Failed;
        }
    }

    fn change(&self) -> MutexGuard<'_, Change> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
