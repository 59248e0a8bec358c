//! The audit events of administrative requests. The registry marks their APIs as `audited`.

mod apis;

use std::fmt::Display;

use duolog_security::audit::{Change, Outcome, Text};
use kafka_protocol::ResponseError;

use crate::authorization::API_NAMES;
use crate::handler::Handler;
use crate::request_context::RequestContext;

/// An API that makes administrative changes.
pub(super) trait Audited: Handler {
    /// Starts the event, unless the request is not administrative.
    fn event(&self, context: &RequestContext, api: &str) -> Option<Change> {
        Some(Change::new(&context.session, api))
    }

    /// Writes what the request asks for, or nothing if it changes nothing.
    fn values(&self, values: &mut Text);

    fn results(response: &Self::Output, results: &mut Results);
}

/// The functions that the registry calls before and after a handler.
pub(super) struct Hook<H: Handler> {
    pub(super) begin: fn(&H, &RequestContext) -> Option<Change>,
    pub(super) finish: fn(Change, &H::Output),
}

impl<H: Audited> Hook<H> {
    pub(super) fn new() -> Self {
        Self {
            begin: |request, context| {
                let mut change = request.event(context, &API_NAMES[H::KEY as usize])?;
                request.values(&mut change.values);
                Some(change)
            },
            finish: |mut change, response| {
                let mut results = Results::default();
                H::results(response, &mut results);
                let outcome = results.outcome();
                change.errors = results.errors;
                change.finish(outcome);
            },
        }
    }
}

/// The error codes of a response.
#[derive(Default)]
pub(super) struct Results {
    has_success: bool,
    has_timeout: bool,
    errors: Text,
}

impl Results {
    fn add(&mut self, item: impl Display, code: i16) {
        match ResponseError::try_from_code(code) {
            None => self.has_success = true,
            Some(error) => {
                self.has_timeout |= matches!(error, ResponseError::RequestTimedOut);
                self.errors.push(format_args!("{item}={error:?}"));
            }
        }
    }

    /// Adds the top-level code, which is 0 even if all items fail.
    fn add_request(&mut self, code: i16) {
        if code != 0 {
            self.add("request", code);
        }
    }

    fn outcome(&self) -> Outcome {
        match (self.has_success, self.has_timeout) {
            (true, _) if self.errors.as_str().is_empty() => Outcome::Succeeded,
            (true, _) => Outcome::Partial,
            (false, true) => Outcome::Unknown,
            // Also without items, because such a request needs no permission.
            (false, false) => Outcome::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_follows_from_all_items() {
        for (codes, expected) in [
            ([0, 0], Outcome::Succeeded),
            ([0, 29], Outcome::Partial),
            ([29, 7], Outcome::Unknown),
            ([29, 3], Outcome::Failed),
        ] {
            let mut results = Results::default();
            results.add_request(0);
            for code in codes {
                results.add("t", code);
            }
            assert_eq!(results.outcome(), expected, "{codes:?}");
        }
    }
}
