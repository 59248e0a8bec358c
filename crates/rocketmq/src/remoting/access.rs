//! Request authentication (signatures) and authorization (ACLs).
//!
//! ```text
//! AccessKey   the user's name
//! Signature   base64 of the HMAC-SHA1 (RFC 2104) of the other fields' values, ordered by name, and then the body
//! ```
//!
//! A signature covers neither the request code nor a time, so an eavesdropper can reuse it. TLS prevents that.
//!
//! The node that a client talks to authenticates each request. Every node that serves a request authorizes it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use duolog_record::group::GroupId;
use duolog_security::audit;
use duolog_types::{AclOperation, Action, Principal, Session, UserStatus, limits};
use ring::hmac;
use subtle::ConstantTimeEq;

use super::protocol::codes;
use super::protocol::command::Command;
use super::protocol::error::{RemotingError, Result};
use super::request::{Origin, Request};
use super::server_state::Server;
use crate::common::NO_SECRET;
use crate::common::lite::split_queue_name;

const ACCESS_KEY: &str = "AccessKey";
const SIGNATURE: &str = "Signature";
/// Part of temporary cloud credentials. It has no meaning here.
const SECURITY_TOKEN: &str = "SecurityToken";
/// The version number of RocketMQ 4.9.3.
const VERSION_4_9_3: i32 = 399;
/// `GET_ROUTEINFO_BY_TOPIC`.
const ROUTE_REQUEST: i32 = 105;

/// Authenticates a request. If it must be signed, its user becomes the principal of `origin`, and its credentials are
/// removed. A failure goes to the audit log.
///
/// # Errors
/// `NO_PERMISSION`. `SERVICE_NOT_AVAILABLE` while this node is loading users.
pub(super) fn authenticate(
    server: &Server,
    origin: &mut Origin,
    requires_signature: bool,
    command: &mut Command,
) -> Result<()> {
    let result = match requires_signature {
        true => identify(server, &mut origin.session, command),
        false => check_user(server, &origin.session, |_| false),
    };
    match &result {
        Ok(()) if requires_signature => {
            [SIGNATURE, SECURITY_TOKEN].into_iter().for_each(|name| command.fields.remove(name))
        }
        Err(error) if !error.is_transient() => {
            let (mechanism, user) = match requires_signature {
                true => ("signature", command.optional_text(ACCESS_KEY)),
                false => ("certificate", Some(origin.session.principal.name())),
            };
            audit::login_failed(&origin.session.listener, origin.client.ip(), mechanism, user, &error.remark);
        }
        _ => {}
    }
    result
}

/// Sets the principal of a request that must be signed.
fn identify(server: &Server, session: &mut Session, command: &Command) -> Result<()> {
    let (Some(name), Some(signature)) = (command.optional_text(ACCESS_KEY), command.optional_text(SIGNATURE)) else {
        session.principal = Principal::Anonymous;
        return match is_public_route(server, session, command)? {
            true => Ok(()),
            false => Err(denied("the request is not signed: configure an access key and a secret in the client")),
        };
    };
    let signer = server.broker.authorizer().signer(name)?;
    let is_valid = is_signed_with(command, signature, signer.as_ref().map_or(NO_SECRET, |user| user.secret.reveal()));
    match signer.filter(|_| is_valid) {
        None => return Err(denied(format!("user \"{name:.100}\": unknown user or wrong secret"))),
        Some(user) if user.status == UserStatus::Disabled => return Err(disabled(name)),
        Some(_) => {}
    }
    if session.principal.name() != name {
        session.principal = Principal::User(name.into());
        server.signers.lock().insert(name.to_owned());
    }
    Ok(())
}

/// Go's pull consumer and admin client do not sign their route requests. An ACL for the anonymous user admits those.
fn is_public_route(server: &Server, anonymous: &Session, command: &Command) -> Result<bool> {
    match command.optional_text("topic") {
        Some(topic) if command.code == ROUTE_REQUEST && server.broker.authorizer().enforces_acls() => {
            Ok(server.broker.authorizer().is_allowed(anonymous, topic_action(AclOperation::Describe, topic))?)
        }
        _ => Ok(false),
    }
}

/// Verifies a signature in constant time.
fn is_signed_with(command: &Command, signature: &str, secret: &str) -> bool {
    let Ok(signature) = STANDARD.decode(signature) else { return false };
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()));
    for (_, value) in command.fields.iter().filter(|(name, _)| is_covered(command, name)) {
        mac.update(value.as_bytes());
    }
    mac.update(&command.body);
    let expected = mac.sign();
    let expected: &[u8] = expected.as_ref();
    expected.ct_eq(signature.as_slice()).into()
}

/// Whether the sender of a request includes a field in its signature.
fn is_covered(command: &Command, field: &str) -> bool {
    match field {
        SIGNATURE => false,
        SECURITY_TOKEN => command.language != "GO",
        "_UNIQUE_KEY_QUERY" => command.version > VERSION_4_9_3,
        // Java 5 adds these after it has signed.
        "__ZONE_NAME" | "__ZONE_MODE" => false,
        _ => true,
    }
}

/// Rejects a user that is disabled. It rejects an unknown user if `must_exist` says so.
fn check_user(server: &Server, session: &Session, must_exist: impl FnOnce(&str) -> bool) -> Result<()> {
    let Principal::User(name) = &session.principal else { return Ok(()) };
    let name: &str = name;
    match server.broker.authorizer().user(name)? {
        Some(user) if user.status == UserStatus::Disabled => Err(disabled(name)),
        None if must_exist(name) => Err(denied(format!("user {name:?} was deleted"))),
        _ => Ok(()),
    }
}

/// Requires a permission on a topic. A retry topic stands for its consumer group.
pub(super) fn require_topic(server: &Server, request: &Request, operation: AclOperation, topic: &str) -> Result<()> {
    require(server, request, topic_action(operation, topic))
}

pub(super) fn require_group(
    server: &Server,
    request: &Request,
    operation: AclOperation,
    group: &GroupId,
) -> Result<()> {
    require(server, request, Action::on_group(operation, &group.0))
}

pub(super) fn require_cluster(server: &Server, request: &Request, operation: AclOperation) -> Result<()> {
    require(server, request, Action::on_cluster(operation))
}

/// Requires READ on a consumer group and a topic. It checks the user again, because a long poll may outlast it.
pub(super) fn require_consumer(server: &Server, request: &Request, group: &GroupId, topic: &str) -> Result<()> {
    if let Some(connection) = &request.connection {
        check_user(server, &request.origin.session, |_| connection.requires_signature)?;
    }
    require_group(server, request, AclOperation::Read, group)?;
    require_topic(server, request, AclOperation::Read, topic)
}

/// As [`require_topic`], without an audit event, and for a session that may have outlasted its user.
pub(super) fn is_topic_allowed(server: &Server, session: &Session, operation: AclOperation, topic: &str) -> bool {
    is_allowed(server, session, topic_action(operation, topic))
}

/// As [`is_topic_allowed`], for a consumer group.
pub(super) fn is_group_allowed(server: &Server, session: &Session, operation: AclOperation, group: &GroupId) -> bool {
    is_allowed(server, session, Action::on_group(operation, &group.0))
}

fn is_allowed(server: &Server, session: &Session, action: Action<'_>) -> bool {
    check_user(server, session, |name| server.signers.lock().contains(name)).is_ok()
        && server.broker.authorizer().is_allowed(session, action).unwrap_or(false)
}

fn require(server: &Server, request: &Request, action: Action<'_>) -> Result<()> {
    let session = &request.origin.session;
    if server.broker.authorizer().authorize(session, action, request.name)? {
        return Ok(());
    }
    Err(denied(format!("user {:?} at {} lacks {action}", session.principal.name(), session.host)))
}

/// A consumer writes to its retry topic as part of consuming, so READ on the group allows that.
fn topic_action(operation: AclOperation, topic: &str) -> Action<'_> {
    match (topic.strip_prefix(limits::RETRY_TOPIC_PREFIX), operation) {
        (Some(group), AclOperation::Write) => Action::on_group(AclOperation::Read, group),
        (Some(group), _) => Action::on_group(operation, group),
        // A lite topic has the permissions of its parent.
        (None, _) => Action::on_topic(operation, split_queue_name(topic).map_or(topic, |(parent, _)| parent)),
    }
}

fn denied(remark: impl Into<String>) -> RemotingError {
    RemotingError::new(codes::NO_PERMISSION, remark)
}

fn disabled(name: &str) -> RemotingError {
    denied(format!("user {name:?} is disabled"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::remoting::protocol::codec;

    const SECRET: &str = "12345678";

    /// One query, as the Java clients 5.5.0 and 4.9.8 sign and encode it. The length fields are left out.
    const JAVA_5_JSON: &[u8] = b"\0\0\x01\x02{\"code\":12,\"extFields\":{\"AccessKey\":\"ann\",\
        \"key\":\"\xc3\xa9\\u0001\\u000b/\",\"SecurityToken\":\"token\",\"_UNIQUE_KEY_QUERY\":\"true\",\"topic\":\"t\",\
        \"Signature\":\"KKv8dhCP5Tt+quL8ldrH5/HCA+Q=\"},\"flag\":0,\"language\":\"JAVA\",\"opaque\":0,\
        \"serializeTypeCurrentRPC\":\"JSON\",\"version\":513}body";
    const JAVA_4_BINARY: &[u8] = b"\x01\0\0\x9f\0\x0c\0\x01\x99\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\x8a\
        \0\x0dSecurityToken\0\0\0\x05token\0\x11_UNIQUE_KEY_QUERY\0\0\0\x04true\
        \0\x09Signature\0\0\0\x1cKKv8dhCP5Tt+quL8ldrH5/HCA+Q=\0\x05topic\0\0\0\x01t\0\x09AccessKey\0\0\0\x03ann\
        \0\x03key\0\0\0\x05\xc3\xa9\x01\x0b/body";

    fn decoded(frame: &[u8]) -> Command {
        codec::decode(frame, Bytes::copy_from_slice).unwrap().0
    }

    fn is_valid(command: &Command) -> bool {
        is_signed_with(command, command.text(SIGNATURE).unwrap(), SECRET)
    }

    #[test]
    fn signature_of_java_covers_fields_and_body() {
        for command in [JAVA_5_JSON, JAVA_4_BINARY].map(decoded) {
            assert!(is_valid(&command));
            assert!(is_valid(&command.clone().with("__ZONE_NAME", "z")));
            assert!(!is_signed_with(&command, command.text(SIGNATURE).unwrap(), "12345679"));
            assert!(!is_valid(&command.clone().with_body("other")));
            for name in command.fields.iter().map(|(name, _)| name).chain(["new"]) {
                assert!(!is_valid(&command.clone().with(name, "AAAA")), "{name}");
            }
        }
    }

    /// The signatures were computed with Python's `hmac` over the values without the omitted one.
    #[test]
    fn go_and_old_java_each_omit_a_field() {
        let java = decoded(JAVA_5_JSON);
        let without_token = java.clone().with(SIGNATURE, "Lm+9jZhdbHReAthbyAEgPNfBxz0=");
        assert!(!is_valid(&without_token));
        assert!(is_valid(&Command { language: "GO".into(), ..without_token }));
        let without_flag = java.with(SIGNATURE, "fAeb3gsnJzZKiKjrZjONGzQARYc=");
        assert!(!is_valid(&without_flag));
        assert!(is_valid(&Command { version: VERSION_4_9_3, ..without_flag }));
    }

    #[test]
    fn retry_topic_stands_for_its_group() {
        use AclOperation::{Describe, Read, Write};
        assert_eq!(topic_action(Write, "%RETRY%g"), Action::on_group(Read, "g"));
        assert_eq!(topic_action(Describe, "%RETRY%g"), Action::on_group(Describe, "g"));
        assert_eq!(topic_action(Write, "%DLQ%g"), Action::on_topic(Write, "%DLQ%g"));
    }
}
