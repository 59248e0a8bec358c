//! The audit log: failed logins, denied actions and administrative actions. No event contains a secret.
//!
//! Events have the target [`TARGET`]. Failures are rate-limited, because strangers can cause them.

mod change;
mod text;

use std::fmt::Display;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use duolog_types::{Action, Session};
use governor::{DefaultDirectRateLimiter, Quota};

pub use change::{Change, Outcome};
pub use text::Text;

/// The `tracing` target of audit events.
pub const TARGET: &str = "audit";

/// Events per second and kind of failure.
const FAILURES_PER_SECOND: NonZeroU32 = NonZeroU32::new(100).unwrap();
/// Longer texts from clients are truncated.
const TEXT_BYTES_MAX: usize = 300;

static FAILED_LOGINS: LazyLock<Limit> = LazyLock::new(Limit::new);
static DENIALS: LazyLock<Limit> = LazyLock::new(Limit::new);

struct Limit {
    rate: DefaultDirectRateLimiter,
    suppressed: AtomicU64,
}

impl Limit {
    fn new() -> Self {
        Self { rate: DefaultDirectRateLimiter::direct(Quota::per_second(FAILURES_PER_SECOND)), suppressed: 0.into() }
    }

    /// Returns the number of events suppressed since the last one, or `None` if this one is suppressed too.
    fn admit(&self) -> Option<u64> {
        if self.rate.check().is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Records a failed login. `user` is the name that the client claimed, if any.
pub fn login_failed(listener: &str, host: IpAddr, mechanism: &str, user: Option<&str>, reason: impl Display) {
    let Some(suppressed) = FAILED_LOGINS.admit() else { return };
    let host = host.to_canonical();
    let user = user.map(truncated);
    let reason = reason.to_string();
    let mechanism = truncated(mechanism);
    let reason = truncated(&reason);
    tracing::info!(target: TARGET, listener, %host, mechanism, user, reason, suppressed, "login failed");
}

/// Records an authorization decision, if it is a denial or an administrative action. `request` names the API, RPC or route.
pub fn decision(session: &Session, action: Action<'_>, request: &str, is_allowed: bool) {
    let (outcome, suppressed) = match is_allowed {
        true if action.is_administrative() => ("action allowed", None),
        true => return,
        false => match DENIALS.admit() {
            None => return,
            suppressed => ("action denied", suppressed),
        },
    };
    tracing::info!(
        target: TARGET,
        listener = &*session.listener,
        host = %session.host,
        user = truncated(session.principal.name()),
        request = truncated(request),
        operation = %action.operation,
        resource_type = %action.resource_type,
        resource = truncated(action.name),
        suppressed,
        "{outcome}"
    );
}

/// Records the effect of a change of users, ACLs, quotas or the cluster that has succeeded. `change` must not contain a secret.
pub fn changed(session: &Session, change: impl Display) {
    let mut text = Text::default();
    text.push(change);
    let listener = &*session.listener;
    let user = truncated(session.principal.name());
    tracing::info!(target: TARGET, listener, host = %session.host, user, change = text.as_str(), "change made");
}
