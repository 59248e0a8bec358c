//! Request authentication (signature) and authorization (ACLs).
//!
//! The listener decides whether a request needs a signature. Every node authorizes every request. A forwarded request
//! has the session that the first node authenticated.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use duolog_frontend::handshake::log_rejection;
use duolog_security::audit;
use duolog_types::{AclOperation, AclResourceType, Principal, Protocol, Session, UserStatus};
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;

use crate::common::NO_SECRET;
use crate::grpc::handshake::Peer;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::signature::{DATE_TIME, Signature, SignedAt};
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::Code;

/// A request that ran longer is checked again, because users and permissions may have changed.
const WAITED_MIN: Duration = Duration::from_secs(1);

/// A required permission: any one of these operations on a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Action {
    pub(crate) any_of: &'static [AclOperation],
    pub(crate) resource_type: AclResourceType,
    pub(crate) name: String,
}

/// A request type with required permissions.
pub(crate) trait RequiredActions {
    /// # Errors
    /// A name or a handle is malformed.
    fn needs(&self, server: &ServerState) -> Result<Vec<Action>, RequestError>;
}

/// Rejects a request that lacks a client id, a valid signature or a required permission.
pub(crate) fn authorize_request(
    server: &ServerState,
    context: &RequestContext,
    request: &impl RequiredActions,
) -> Result<(), RequestError> {
    context.check()?;
    authenticate(server, context)?;
    authorize(server, context, || request.needs(server))
}

/// Rejects a long-running request if its user or a permission was revoked while it waited.
pub(crate) fn reauthorize_request(
    server: &ServerState,
    context: &RequestContext,
    request: &impl RequiredActions,
    started_at: Instant,
) -> Result<(), RequestError> {
    if started_at.elapsed() < WAITED_MIN {
        return Ok(());
    }
    verify_signature(server, context)?;
    authorize(server, context, || request.needs(server))
}

/// Whether the headers authenticate the request, or its listener requires no signature. Also true while this node cannot
/// check yet; the request is then rejected later with a retriable error. A valid signature ends the connection's probation.
pub(crate) fn admit(server: &ServerState, peer: &Peer, headers: &HeaderMap) -> bool {
    if !peer.requires_signature {
        return true;
    }
    let context = RequestContext::new(peer, MetadataMap::from_headers(headers.clone()));
    match verify_recent_signature(server, &context) {
        Ok(()) if !connect(server, peer, context.session()) => false,
        Ok(()) => {
            peer.probation.cancel();
            true
        }
        Err(rejection) => rejection.is_transient(),
    }
}

/// Registers an authenticated connection, once. Returns `false` if it is over a limit.
pub(crate) fn connect(server: &ServerState, peer: &Peer, session: &Session) -> bool {
    let register = || {
        let client = server.broker.connect(session, Protocol::Rocketmq, server.config.connections_max);
        client.inspect_err(|error| log_rejection("RocketMQ", &session.listener, peer.address, error))
    };
    peer.client.get_or_init(register).is_ok()
}

/// Validates the request's signature and its age. A failure goes to the audit log.
pub(crate) fn authenticate(server: &ServerState, context: &RequestContext) -> Result<(), RequestError> {
    verify_recent_signature(server, context).inspect_err(|rejection| {
        if !rejection.is_transient() {
            let session = context.session();
            let user = (session.principal != Principal::Anonymous).then(|| session.principal.name());
            let host = session.host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
            let mechanism = if context.requires_signature { "signature" } else { "certificate" };
            audit::login_failed(&session.listener, host, mechanism, user, rejection.status().message);
        }
    })
}

fn verify_recent_signature(server: &ServerState, context: &RequestContext) -> Result<(), RequestError> {
    verify_signature(server, context)?;
    match context.date_time() {
        Some(date_time) if context.requires_signature => check_age(server, date_time),
        _ => Ok(()),
    }
}

/// Validates the signature but not its age, for long-lived streams. Rejects a disabled user, also one with a certificate.
pub(crate) fn verify_signature(server: &ServerState, context: &RequestContext) -> Result<(), RequestError> {
    let reject = |message: String| Err(RequestError::new(Code::Unauthorized, message));
    let check_enabled = |name: &str, status| match status {
        Some(UserStatus::Disabled) => reject(format!("user {name:?} is disabled")),
        _ => Ok(()),
    };
    if !context.requires_signature {
        let Principal::User(name) = &context.session().principal else { return Ok(()) };
        return check_enabled(name, server.broker.authorizer().user(name)?.map(|user| user.status));
    }
    let Some(authorization) = context.authorization() else {
        return reject("the request is not signed: configure an access key and a secret in the client".to_owned());
    };
    let Some(date_time) = context.date_time() else {
        return reject(format!("the request has no metadata {DATE_TIME}"));
    };
    let signature = match Signature::parse(authorization) {
        Ok(signature) => signature,
        Err(why) => return reject(format!("metadata authorization: {why}")),
    };
    let user = server.broker.authorizer().signer(signature.access_key)?;
    let secret = user.as_ref().map_or(NO_SECRET, |user| user.secret.reveal());
    if !signature.is_of(secret, date_time) || user.is_none() {
        return reject(format!("user {:?}: unknown user or wrong secret", signature.access_key));
    }
    check_enabled(signature.access_key, user.map(|user| user.status))
}

fn check_age(server: &ServerState, date_time: &str) -> Result<(), RequestError> {
    let access = &server.config.access;
    let age_ms_max = i64::try_from(access.signature_age_ms_max).unwrap_or(i64::MAX);
    if age_ms_max == 0 {
        return Ok(());
    }
    let signed_at = SignedAt::parse(date_time);
    let now = server.broker.clock().estimate();
    let allowed_ms = age_ms_max.saturating_add(now.uncertainty_ms);
    if signed_at.is_some_and(|at| at.is_recent(now.time.0, allowed_ms, access.any_time_zone)) {
        return Ok(());
    }
    let message = format!(
        "{DATE_TIME} {date_time:?}: expected a time within {age_ms_max} ms of this node's clock; check clocks and time zones"
    );
    Err(RequestError::new(Code::Unauthorized, message))
}

/// Rejects a request whose user lacks a required permission. Call it after [`authenticate`].
pub(crate) fn authorize(
    server: &ServerState,
    context: &RequestContext,
    needs: impl FnOnce() -> Result<Vec<Action>, RequestError>,
) -> Result<(), RequestError> {
    if !server.broker.authorizer().enforces_acls() {
        return Ok(());
    }
    let session = context.session();
    for need in needs()? {
        let action =
            |operation| duolog_types::Action { operation, resource_type: need.resource_type, name: &need.name };
        let mut is_allowed = false;
        for operation in need.any_of {
            is_allowed = is_allowed || server.broker.authorizer().is_allowed(session, action(*operation))?;
        }
        if !is_allowed {
            // One event suffices for the alternatives. None of them is administrative, so only denials are audited.
            let call = context.call.map(|call| format!("{call:?}")).unwrap_or_default();
            audit::decision(session, action(need.any_of[0]), &call, false);
            let user = session.principal.name();
            let host = &session.host;
            let operations: Vec<String> =
                need.any_of.iter().map(|operation| format!("{operation:?}").to_uppercase()).collect();
            let what = format!("{:?}", need.resource_type).to_lowercase();
            let message =
                format!("user {user:?} at {host} lacks {} on {what} {:?}", operations.join(" or "), need.name);
            return Err(RequestError::new(Code::Forbidden, message));
        }
    }
    Ok(())
}
