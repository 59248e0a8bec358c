//! Authentication and authorization of HTTP requests.

use std::sync::Arc;

use axum::RequestExt;
use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::http::{HeaderMap, HeaderValue, header, request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use duolog_admin_api::{CONSOLE_HEADER, ErrorCode, LoginMethod, PREFIX, name_in};
use duolog_broker::Broker;
use duolog_broker::admin::health::{self, HealthStatus};
use duolog_broker::admin::survey::survey;
use duolog_security::audit;
use duolog_security::login::{FAILURE_DELAY, GROUPS_LEFT_OUT, LoginError, Ticket, check_enabled};
use duolog_types::{AclOperation, Action, Principal, Session, User};

use super::audit::AuditEvent;
use super::error::{ApiError, ApiResult};
use super::listener::{Connection, LongRequestGuard};
use super::routes::Permission;
use super::{HttpState, NodeHandles, cross_site, shares};

/// The name of the session cookie.
pub(super) const COOKIE: &str = "duolog_session";
const LOADING: &str = "this node is loading its users and ACLs, or has no quorum. Use another node. To recover the cluster, log in \
                       as a super user or with the node certificate";
/// The resources that need a loaded catalog. The others are those with which an operator inspects and recovers the cluster.
const CATALOG_RESOURCES: [&str; 12] = [
    "acls",
    "backup-schedule",
    "delayed-messages",
    "durability",
    "groups",
    "links",
    "producers",
    "quotas",
    "topic-defaults",
    "topics",
    "transactions",
    "users",
];

/// The authenticated client of a request. It is an extractor on every route that needs credentials.
#[derive(Clone)]
pub(super) struct Caller {
    broker: Broker,
    pub(super) session: Session,
    pub(super) method: LoginMethod,
    /// Whether its token leaves out its user groups.
    lacks_groups: bool,
    connection: Connection,
    /// Method and path, for the audit log.
    request: Arc<str>,
    event: Option<AuditEvent>,
}

impl Caller {
    /// Keeps a request out of the audit log if it only shows what it would change.
    pub(super) fn set_preview(&self, is_preview: bool) {
        if let Some(event) = self.event.as_ref().filter(|_| is_preview) {
            event.discard();
        }
    }

    /// Adds arguments to the audit event of a request whose body is secret or empty.
    pub(super) fn add_body(&self, body: serde_json::Value) {
        if let Some(event) = &self.event {
            event.add_body(body);
        }
    }

    /// Writes the effect of a change to the audit log.
    pub(super) fn changed(&self, change: impl std::fmt::Display) {
        audit::changed(&self.session, change);
    }

    /// Requires a permission, and writes the audit log.
    pub(super) fn authorize(&self, action: Action<'_>) -> ApiResult<()> {
        match self.broker.authorizer().authorize(&self.session, action, &self.request) {
            Ok(true) => Ok(()),
            Ok(false) if self.lacks_groups => Err(ApiError::new(
                ErrorCode::Forbidden,
                format!("user {:?} lacks {action}, and {GROUPS_LEFT_OUT}", self.session.principal.name()),
            )),
            Ok(false) => Err(ApiError::new(
                ErrorCode::Forbidden,
                format!("user {:?} lacks {action}: `duolog acl create` grants it", self.session.principal.name()),
            )),
            Err(_) => Err(ApiError::new(ErrorCode::NotReady, format!("not ready: {LOADING}"))),
        }
    }

    /// Whether an action is allowed. It writes no audit event, so it suits filtering a listing.
    pub(super) fn may(&self, action: Action<'_>) -> bool {
        self.broker.authorizer().is_allowed(&self.session, action).unwrap_or(false)
    }

    /// Whether a listing may name the topic.
    pub(super) fn sees(&self, topic: &str) -> bool {
        self.may(Action::on_topic(AclOperation::Describe, topic))
    }

    /// Whether ACLs apply to the client. They do not apply to a super user.
    pub(super) fn is_restricted(&self) -> bool {
        self.broker.authorizer().is_restricted(&self.session)
    }

    /// Keeps the connection open for a request that may take more than a minute.
    pub(super) fn keep_open(&self) -> LongRequestGuard {
        self.connection.long_requests.begin()
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut request::Parts, _: &S) -> ApiResult<Self> {
        parts.extensions.get().cloned().ok_or_else(|| ApiError::internal("an open route has no caller"))
    }
}

/// Runs before every handler, and before the body is read.
pub(super) async fn guard(
    State((http_state, permission)): State<(HttpState, Permission)>,
    mut request: Request,
    next: Next,
) -> ApiResult<Response> {
    cross_site::check_origin(request.method(), request.headers())?;
    if permission == Permission::Open {
        return Ok(next.run(request).await);
    }
    let node = http_state.handles()?;
    if permission == Permission::Metrics && node.config.has_public_metrics {
        return Ok(next.run(request).await);
    }
    let connection = request.extensions().get::<Connection>().expect("the listener adds it to every request").clone();
    let is_local = connection.is_loopback || node.config.is_development;
    if connection.principal == Some(Principal::Anonymous) && is_local && !connection.has_tls {
        cross_site::check_host(request.headers(), |host| is_own_host(node, host))?;
    }
    let Authenticated { session, method, lacks_groups } = match authenticate(node, &connection, request.headers()).await
    {
        Ok(found) => found,
        Err(error) => return Ok(challenge(node, &connection, request.headers(), &error).await),
    };
    let resource = request.uri().path().strip_prefix(PREFIX).and_then(|path| path.split('/').nth(1));
    if resource.is_some_and(|resource| CATALOG_RESOURCES.contains(&resource)) {
        let loaded = node.broker.metadata().require_loaded().await;
        loaded.map_err(|error| ApiError::new(ErrorCode::NotReady, format!("not ready: {error}")))?;
    }
    let mut caller = Caller {
        broker: node.broker.clone(),
        session,
        method,
        lacks_groups,
        connection: connection.clone(),
        request: format!("{} {}", request.method(), request.uri().path()).into(),
        event: None,
    };
    match permission {
        Permission::Open
        | Permission::Authenticated
        | Permission::DeadLetters
        | Permission::InHandler(_)
        | Permission::Records(_) => {}
        Permission::Metrics => caller.authorize(Action::on_cluster(AclOperation::Describe))?,
        Permission::Cluster(operation) => caller.authorize(Action::on_cluster(operation))?,
        Permission::Topic(operation) => {
            caller.authorize(Action::on_topic(operation, &parameter(&mut request, "topic").await?))?;
        }
        Permission::Group(operation) => {
            caller.authorize(Action::on_group(operation, &parameter(&mut request, "group").await?))?;
        }
    }
    // Sessions and produced records are not administrative.
    if !request.method().is_safe()
        && !matches!(permission, Permission::Authenticated | Permission::Topic(AclOperation::Write))
    {
        caller.event = Some(AuditEvent::begin(&caller.session, &mut request));
    }
    request.extensions_mut().insert(caller.clone());
    connection.eviction_guard.protect(true);
    let mut response = match permission {
        Permission::Topic(AclOperation::Read | AclOperation::Write)
        | Permission::DeadLetters
        | Permission::Records(_) => {
            shares::run(node.broker.resources(), &caller.session, connection.connections_max, request, next).await
        }
        _ => next.run(request).await,
    };
    connection.eviction_guard.protect(false);
    if let Some(event) = caller.event.take() {
        event.finish(response.status());
    }
    match response.extensions_mut().remove::<ApiError>() {
        // The explanation is a part of `GET /cluster`, so it needs the same permission.
        Some(error)
            if matches!(error.code, ErrorCode::Unavailable | ErrorCode::TimedOut)
                && caller.may(Action::on_cluster(AclOperation::Describe)) =>
        {
            Err(explain(node, error).await)
        }
        _ => Ok(response),
    }
}

fn is_own_host(node: &NodeHandles, host: &str) -> bool {
    let own = node.broker.replication().own_member();
    own.host.eq_ignore_ascii_case(host) || own.endpoints.iter().any(|endpoint| endpoint.host.eq_ignore_ascii_case(host))
}

/// A name in the request's path.
async fn parameter(request: &mut Request, key: &str) -> ApiResult<String> {
    let all = request.extract_parts::<RawPathParams>().await.map_err(|error| ApiError::invalid(error.body_text()))?;
    let found = all.iter().find(|(found, _)| *found == key).map(|(_, segment)| name_in(segment).to_owned());
    found.ok_or_else(|| ApiError::internal(format!("the route has no parameter {key}")))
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

/// Runs the check of a password or a token, and audits it if it is cancelled.
pub(super) async fn attempt<T>(connection: &Connection, check: impl Future<Output = T>) -> T {
    let mut attempt = Attempt(Some(connection));
    let outcome = check.await;
    attempt.0.take();
    outcome
}

/// Looks up a user for a login.
pub(super) fn find_user(node: &NodeHandles, name: &str) -> Result<Option<User>, String> {
    node.broker.authorizer().user_for_login(name).map_err(|_| LOADING.to_owned())
}

struct Authenticated {
    session: Session,
    method: LoginMethod,
    lacks_groups: bool,
}

/// The principal of the connection comes first, then the `Authorization` header, and then the cookie.
async fn authenticate(
    node: &NodeHandles,
    connection: &Connection,
    headers: &HeaderMap,
) -> Result<Authenticated, LoginError> {
    let accept = |principal, method| {
        let session = Session::new(principal, connection.peer.ip(), connection.listener.clone());
        Authenticated { session, method, lacks_groups: false }
    };
    let users = |name: &str| find_user(node, name);
    match (&connection.principal, headers.get(header::AUTHORIZATION), ticket(headers)) {
        (Some(Principal::Anonymous), ..) => Ok(accept(Principal::Anonymous, LoginMethod::None)),
        (Some(Principal::Node), ..) => Ok(accept(Principal::Node, LoginMethod::Certificate)),
        (Some(Principal::User(name)), ..) => {
            check_enabled(name, &users).map(|()| accept(Principal::User(name.clone()), LoginMethod::Certificate))
        }
        (None, Some(header), _) => {
            let login = attempt(connection, node.authenticator.check_header(header.as_bytes(), &users)).await?;
            let mut accepted = accept(Principal::User(login.user), LoginMethod::Header);
            (accepted.session.user_groups, accepted.lacks_groups) = (login.user_groups, login.lacks_groups);
            Ok(accepted)
        }
        (None, None, Some(cookie)) => {
            Ok(accept(Principal::User(check_cookie(node, cookie)?.user), LoginMethod::Cookie))
        }
        (None, None, None) => Err(LoginError::rejected(None, "the request has no Authorization header")),
    }
}

/// Accepts the cookie of a session that has not ended.
pub(super) fn check_cookie(node: &NodeHandles, cookie: &str) -> Result<Ticket, LoginError> {
    let users = |name: &str| find_user(node, name);
    let ticket = node.authenticator.check_ticket(cookie, node.broker.clock().now().0, &users)?;
    if !node.broker.authorizer().has_session(&ticket) {
        return Err(LoginError::rejected(Some(&*ticket.user), "the session was logged out or revoked"));
    }
    Ok(ticket)
}

/// The value of the session cookie.
pub(super) fn ticket(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

/// Audits and delays a failed login. `mechanism` is `None` without credentials.
pub(super) async fn reject(connection: &Connection, mechanism: Option<&str>, error: &LoginError) -> ApiError {
    let LoginError::Rejected { user, reason } = error else {
        return ApiError::new(ErrorCode::NotReady, format!("not ready: {error}"));
    };
    let Connection { listener, peer, .. } = connection;
    audit::login_failed(listener, peer.ip(), mechanism.unwrap_or("none"), user.as_deref(), reason);
    if mechanism.is_some() {
        tokio::time::sleep(FAILURE_DELAY).await;
    }
    let message = match mechanism {
        Some("cookie") => "the session has ended: log in again",
        Some(_) => "authentication failed: invalid credentials",
        None => "authentication required: send a user name and a password, or a token",
    };
    ApiError::new(ErrorCode::Unauthenticated, message)
}

async fn challenge(node: &NodeHandles, connection: &Connection, headers: &HeaderMap, error: &LoginError) -> Response {
    let header = headers.get(header::AUTHORIZATION);
    let has_scheme = |scheme: &str| {
        header
            .and_then(|header| header.as_bytes().get(..scheme.len()))
            .is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
    };
    let scheme = ["Basic", "Bearer"].into_iter().find(|scheme| has_scheme(scheme));
    let cookie = ticket(headers).map(|_| "cookie");
    let mechanism = if connection.principal.is_some() { Some("certificate") } else { scheme.or(cookie) };
    let error = reject(connection, mechanism, error).await;
    let is_challenged = error.code == ErrorCode::Unauthenticated && !headers.contains_key(CONSOLE_HEADER);
    let mut response = error.into_response();
    if is_challenged {
        let bearer = node.authenticator.accepts_tokens().then_some(r#"Bearer realm="duolog""#);
        for challenge in [r#"Basic realm="duolog", charset="UTF-8""#].into_iter().chain(bearer) {
            response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    response
}

/// Adds what the cluster lacks to an error.
async fn explain(node: &NodeHandles, mut error: ApiError) -> ApiError {
    let health = health::evaluate(&survey(node.broker.operations()).await.1);
    let worst = health.problems.into_iter().filter(|problem| problem.status == health.status);
    for problem in worst.take(if health.status == HealthStatus::Unavailable { 3 } else { 1 }) {
        error.message = format!("{}; {}", error.message, problem.message);
    }
    error
}
