//! Authentication and authorization of HTTP requests.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use duolog_broker::{AccessApi, Broker};
use duolog_security::audit;
use duolog_security::login::{FAILURE_DELAY, LoginError, check_enabled};
use duolog_types::{AclOperation, Action, Principal, Session};

use super::listener::Connection;
use super::routes::Permission;
use super::{HttpError, HttpState, NodeHandles};

const LOADING: &str = "this node is loading its users and ACLs";

/// The authenticated client of a request.
#[derive(Clone)]
pub(super) struct Caller {
    broker: Broker,
    session: Session,
    /// Method and path, for the audit log.
    request: Arc<str>,
}

impl Caller {
    /// Writes a change to the audit log.
    pub(super) fn changed(&self, change: impl std::fmt::Display) {
        audit::changed(&self.session, change);
    }

    /// Requires a permission, and writes the audit log.
    pub(super) fn authorize(&self, action: Action<'_>) -> Result<(), HttpError> {
        match self.broker.authorize(&self.session, action, &self.request) {
            Ok(true) => Ok(()),
            Ok(false) => Err((
                StatusCode::FORBIDDEN,
                format!("user {:?} lacks {action}: `duolog acl create` grants it\n", self.session.principal.name()),
            )),
            Err(_) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {LOADING}\n"))),
        }
    }

    /// Whether a listing may name the topic.
    pub(super) fn sees(&self, topic: &str) -> bool {
        self.broker.is_allowed(&self.session, Action::on_topic(AclOperation::Describe, topic)).unwrap_or(false)
    }
}

/// Runs before every handler, and before the body is read. An unknown path has no permission: it needs only credentials.
pub(super) async fn guard(
    State((stage, permission)): State<(HttpState, Option<Permission>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let parts = match (permission, stage.handles()) {
        (Some(Permission::Open), _) => return next.run(request).await,
        (_, Err(recovering)) => return recovering.into_response(),
        (_, Ok(parts)) => parts,
    };
    let operation = match permission {
        Some(Permission::Metrics) if parts.has_public_metrics => return next.run(request).await,
        Some(Permission::Metrics) => Some(AclOperation::Describe),
        Some(Permission::Cluster(operation)) => Some(operation),
        Some(Permission::Open) | None => None,
    };
    let connection = request.extensions().get::<Connection>().expect("the listener adds it to every request").clone();
    let header = request.headers().get(header::AUTHORIZATION).cloned();
    let principal = match authenticate(parts, &connection, header.as_ref()).await {
        Ok(principal) => principal,
        Err(error) => return refuse(parts, &connection, header.as_ref(), &error).await,
    };
    let session = Session::new(principal, connection.peer.ip(), connection.listener);
    let name = format!("{} {}", request.method(), request.uri().path());
    let caller = Caller { broker: parts.broker.clone(), session, request: name.into() };
    if let Some(Err(denial)) = operation.map(|operation| caller.authorize(Action::on_cluster(operation))) {
        return denial.into_response();
    }
    request.extensions_mut().insert(caller);
    connection.standing.protect(true);
    let response = next.run(request).await;
    connection.standing.protect(false);
    response
}

/// Audits a login whose connection closes during the check, which cancels the request.
struct Attempt<'a>(Option<&'a Connection>);

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(Connection { listener, peer, .. }) = self.0 {
            audit::login_failed(listener, peer.ip(), "unknown", None, "the connection closed during the check");
        }
    }
}

/// A connection that has a principal ignores the header.
async fn authenticate(
    parts: &NodeHandles,
    connection: &Connection,
    header: Option<&HeaderValue>,
) -> Result<Principal, LoginError> {
    let users = |name: &str| parts.broker.user(name).map_err(|_| LOADING.to_owned());
    match (&connection.principal, header) {
        (Some(Principal::User(name)), _) => check_enabled(name, &users).map(|()| Principal::User(name.clone())),
        (Some(principal), _) => Ok(principal.clone()),
        (None, Some(header)) => {
            let mut attempt = Attempt(Some(connection));
            let login = parts.authenticator.check_header(header.as_bytes(), &users).await;
            attempt.0.take();
            Ok(Principal::User(login?.user))
        }
        (None, None) => Err(LoginError::rejected(None, "the request has no Authorization header")),
    }
}

async fn refuse(
    parts: &NodeHandles,
    connection: &Connection,
    header: Option<&HeaderValue>,
    error: &LoginError,
) -> Response {
    let LoginError::Rejected { user, reason } = error else {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {error}\n")).into_response();
    };
    let has_scheme = |scheme: &str| {
        header
            .and_then(|header| header.as_bytes().get(..scheme.len()))
            .is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
    };
    let scheme = ["Basic", "Bearer"].into_iter().find(|scheme| has_scheme(scheme));
    let mechanism = if connection.principal.is_some() { Some("certificate") } else { scheme };
    audit::login_failed(
        &connection.listener,
        connection.peer.ip(),
        mechanism.unwrap_or("none"),
        user.as_deref(),
        reason,
    );
    let text = if mechanism.is_some() {
        tokio::time::sleep(FAILURE_DELAY).await;
        "authentication failed: invalid credentials\n"
    } else {
        "authentication required: send a user name and a password, or a token\n"
    };
    let mut response = (StatusCode::UNAUTHORIZED, text).into_response();
    let bearer = parts.authenticator.accepts_tokens().then_some(r#"Bearer realm="duolog""#);
    for challenge in [r#"Basic realm="duolog", charset="UTF-8""#].into_iter().chain(bearer) {
        response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}
