//! User management endpoints. Any node accepts any request. Responses and log lines never contain a secret.

use std::collections::BTreeMap;
use std::fmt::Display;

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use duolog_broker::api::AccessApi;
use duolog_broker::{BrokerError, UserEdit, UserError};
use duolog_cli::user_report::{UserChange, UserReport, UserRow};
use duolog_security::scram;
use duolog_types::{Acl, AclFilter, User, UserStatus, UserType};

use super::access::Caller;
use super::{HttpError, NodeHandles};

pub(super) async fn list(parts: NodeHandles) -> String {
    let rules = parts.broker.acls(&AclFilter::default()).await;
    let row = |(name, user): (String, User)| {
        let principal = Acl::principal_of(&name);
        let acls = rules.iter().filter(|acl| acl.principal == principal).count();
        let mechanisms = user.scram.keys().map(|mechanism| mechanism.name());
        let credentials =
            mechanisms.chain(user.signing_secret.as_ref().map(|_| "signing-secret")).map(str::to_owned).collect();
        UserRow { name, user_type: user.user_type, status: user.status, credentials, acls }
    };
    let users = parts.broker.controller().users().await.into_iter().map(row).collect();
    let report = UserReport { node_id: parts.node_id, nodes: parts.nodes(), users };
    serde_json::to_string(&report).expect("a report is plain data")
}

pub(super) async fn create(
    parts: NodeHandles,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: String,
) -> Result<&'static str, HttpError> {
    let edit = protect(&parts, &name, read(&body)?).await?;
    let (changes, user) = (describe(&edit), edit.applied_to(User::default()));
    parts.broker.controller().create_user(&name, user).await.map_err(http_error)?;
    caller.changed(format_args!("created user {name}: {changes}"));
    Ok("done\n")
}

pub(super) async fn alter(
    parts: NodeHandles,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: String,
) -> Result<&'static str, HttpError> {
    let edit = protect(&parts, &name, read(&body)?).await?;
    if edit.user_type == Some(UserType::Normal) || edit.status == Some(UserStatus::Disabled) {
        keep_a_super_user(&parts, &name).await?;
    }
    let changes = describe(&edit);
    parts.broker.controller().alter_user(&name, edit).await.map_err(http_error)?;
    caller.changed(format_args!("altered user {name}: {changes}"));
    Ok("done\n")
}

pub(super) async fn delete(
    parts: NodeHandles,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<&'static str, HttpError> {
    keep_a_super_user(&parts, &name).await?;
    parts.broker.controller().delete_user(&name).await.map_err(http_error)?;
    caller.changed(format_args!("deleted user {name}"));
    Ok("done\n")
}

/// Rejects the loss of the only enabled super user while ACLs are enforced. It guards against a mistake, not against a race.
async fn keep_a_super_user(parts: &NodeHandles, name: &str) -> Result<(), HttpError> {
    let mut users = parts.broker.controller().users().await;
    users.retain(|(_, user)| user.user_type == UserType::Super && user.status == UserStatus::Enabled);
    match &users[..] {
        [(only, _)] if only == name && parts.broker.enforces_acls() => Err((
            StatusCode::CONFLICT,
            format!(
                "user {name:?} is the only enabled super user; create another first: duolog user create NAME --type super\n"
            ),
        )),
        _ => Ok(()),
    }
}

/// The fields that an edit sets, for the audit log.
fn describe(edit: &UserEdit) -> String {
    let credential = |is_set: bool| if is_set { "set" } else { "removed" };
    let fields = [
        edit.user_type.map(|user_type| format!("type {user_type:?}").to_lowercase()),
        edit.status.map(|status| format!("status {status:?}").to_lowercase()),
        edit.scram.as_ref().map(|verifiers| format!("password {}", credential(!verifiers.is_empty()))),
        edit.signing_secret.as_ref().map(|secret| format!("signing secret {}", credential(secret.is_some()))),
    ];
    fields.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Replaces the password by verifiers and encrypts the secret, so that neither is ever proposed.
async fn protect(parts: &NodeHandles, name: &str, change: UserChange) -> Result<UserEdit, HttpError> {
    let invalid = |error: &dyn Display| (StatusCode::BAD_REQUEST, format!("{error}\n"));
    let signing_secret = match change.secret {
        Some(secret) => {
            secret.check().map_err(|error| invalid(&error))?;
            let missing =
                "this node cannot store a signing secret: set auth.secrets_key to the same value on every node";
            Some(Some(parts.secrets_key.as_ref().ok_or_else(|| invalid(&missing))?.encrypt(name, &secret)))
        }
        None => change.remove_secret.then_some(None),
    };
    let scram = match change.password {
        Some(password) => {
            password.check().map_err(|error| invalid(&error))?;
            let hashed = tokio::task::spawn_blocking(move || scram::verifiers(&password)).await;
            Some(hashed.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))?)
        }
        None => change.remove_password.then(BTreeMap::new),
    };
    Ok(UserEdit { scram, signing_secret, user_type: change.user_type, status: change.status })
}

/// Parses the body. Errors give only the position, because the text may contain a secret.
fn read(body: &str) -> Result<UserChange, HttpError> {
    serde_json::from_str(body).map_err(|error| {
        let place = format!(
            "invalid request body at column {}: expected a JSON object; see docs/reference/http.md\n",
            error.column()
        );
        (StatusCode::BAD_REQUEST, place)
    })
}

fn http_error(error: UserError) -> HttpError {
    let status = match &error {
        UserError::Unknown(_) | UserError::NoVerifier(..) => StatusCode::NOT_FOUND,
        UserError::Exists(_) => StatusCode::CONFLICT,
        UserError::Invalid(_) => StatusCode::BAD_REQUEST,
        UserError::Broker(BrokerError::LeaderNotAvailable | BrokerError::RequestTimedOut(_)) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        UserError::Broker(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, format!("{error}\n"))
}
