//! The event of an administrative request, with its values and its outcome.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use duolog_types::{Principal, Session};
use parking_lot::Mutex;

use super::text::{TRUNCATED, Text};
use super::{Limit, TARGET, truncated};

/// Longest text of an event that needs no administrative permission.
const LIMITED_BYTES_MAX: usize = 2 << 10;
/// A pause of this length ends a series of recurring requests.
const SERIES_PAUSE: Duration = Duration::from_secs(60);
const SERIES_EVENTS_MAX: u64 = 3;
const SERIES_MAX: usize = 65_536;

// Separate limits keep a flood of one kind from hiding the others.
static FAILED: LazyLock<Limit> = LazyLock::new(Limit::new);
static UNKNOWN: LazyLock<Limit> = LazyLock::new(Limit::new);
static ANONYMOUS: LazyLock<Limit> = LazyLock::new(Limit::new);
static RECURRING: LazyLock<Limit> = LazyLock::new(Limit::new);
static SERIES: Mutex<Series> = Mutex::new(Series(BTreeMap::new()));

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// All its changes were made.
    Succeeded,
    /// Some of its changes were made.
    Partial,
    /// It returned an error.
    Failed,
    /// It timed out or was cancelled, and may still take effect.
    Unknown,
}

/// An administrative request. Dropping it writes the event, so a cancelled request has one too. Without values, it has none.
#[derive(Debug)]
pub struct Change {
    session: Session,
    request: String,
    is_recurring: bool,
    /// What the client asked for.
    pub values: Text,
    /// Error codes. It must not have error messages, which may quote a secret.
    pub errors: Text,
    /// `Unknown` at first.
    pub outcome: Outcome,
}

impl Change {
    /// `request` names the API or the method.
    #[must_use]
    pub fn new(session: &Session, request: &str) -> Self {
        Self {
            session: session.clone(),
            request: request.to_owned(),
            is_recurring: false,
            values: Text::default(),
            errors: Text::default(),
            outcome: Outcome::Unknown,
        }
    }

    /// As [`Self::new`], for a request that programs repeat. Returns `None` after the first few of a client and a subject, until they pause.
    #[must_use]
    pub fn recurring(session: &Session, request: &str, subject: impl Hash) -> Option<Self> {
        let mut hasher = DefaultHasher::new();
        (&session.principal, &session.host, request, subject).hash(&mut hasher);
        if !SERIES.lock().admit(hasher.finish(), Instant::now()) {
            return None;
        }
        let mut change = Self::new(session, request);
        change.is_recurring = true;
        Some(change)
    }

    /// Writes the event now.
    pub fn finish(mut self, outcome: Outcome) {
        self.outcome = outcome;
        drop(self);
    }

    fn limit(&self) -> Option<&'static Limit> {
        match self.outcome {
            Outcome::Failed => Some(&*FAILED),
            _ if self.is_recurring => Some(&*RECURRING),
            Outcome::Unknown => Some(&*UNKNOWN),
            _ if self.session.principal == Principal::Anonymous => Some(&*ANONYMOUS),
            Outcome::Succeeded | Outcome::Partial => None,
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        if self.values.as_str().is_empty() {
            return;
        }
        let suppressed = match self.limit().map(Limit::admit) {
            Some(None) => return,
            admitted => admitted.flatten(),
        };
        let [values, errors] = [self.values.as_str(), self.errors.as_str()].map(|text| {
            if suppressed.is_some() && text.len() > LIMITED_BYTES_MAX {
                format!("{}{TRUNCATED}", &text[..text.floor_char_boundary(LIMITED_BYTES_MAX)])
            } else {
                text.to_owned()
            }
        });
        let outcome = match self.outcome {
            Outcome::Succeeded => "succeeded",
            Outcome::Partial => "partial",
            Outcome::Failed => "failed",
            Outcome::Unknown => "unknown",
        };
        tracing::info!(
            target: TARGET,
            listener = &*self.session.listener,
            host = truncated(&self.session.host),
            user = truncated(self.session.principal.name()),
            request = self.request.as_str(),
            values,
            outcome,
            errors,
            suppressed,
            "change requested"
        );
    }
}

/// The time of the last request and the number of requests, by the hash of a series.
struct Series(BTreeMap<u64, (Instant, u64)>);

impl Series {
    fn admit(&mut self, key: u64, now: Instant) -> bool {
        if self.0.len() >= SERIES_MAX {
            self.0.clear();
        }
        let (last, count) = self.0.entry(key).or_insert((now, 0));
        *count = if now.duration_since(*last) < SERIES_PAUSE { *count + 1 } else { 1 };
        *last = now;
        *count <= SERIES_EVENTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_series_is_logged() {
        let mut series = Series(BTreeMap::new());
        let start = Instant::now();
        let logged = [0, 30, 60, 90, 120, 180].map(|second| series.admit(1, start + Duration::from_secs(second)));
        assert_eq!(logged, [true, true, true, false, false, true]);
    }
}
