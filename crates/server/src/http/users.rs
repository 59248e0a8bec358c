//! User management endpoints. Any node accepts any request. Responses and log lines never contain a secret.

use axum::extract::Path;
use axum::http::StatusCode;
use duolog_broker::api::AccessApi;
use duolog_broker::{BrokerError, UserEdit, UserError};
use duolog_cli::user_report::{UserChange, UserReport, UserRow};
use duolog_types::{Acl, AclFilter, User};

use super::NodeHandles;

type HttpError = (StatusCode, String);

pub(super) async fn list(parts: NodeHandles) -> String {
    let rules = parts.broker.acls(&AclFilter::default()).await;
    let row = |(name, user): (String, User)| {
        let principal = Acl::principal_of(&name);
        let acls = rules.iter().filter(|acl| acl.principal == principal).count();
        UserRow { name, user_type: user.user_type, status: user.status, acls }
    };
    let users = parts.broker.controller().users().await.into_iter().map(row).collect();
    let report = UserReport { node_id: parts.node_id, nodes: parts.nodes(), users };
    serde_json::to_string(&report).expect("a report is plain data")
}

pub(super) async fn create(
    parts: NodeHandles,
    Path(name): Path<String>,
    body: String,
) -> Result<&'static str, HttpError> {
    let change = read(&body)?;
    let secret = change.secret.ok_or_else(|| (StatusCode::BAD_REQUEST, "a new user needs a secret\n".to_owned()))?;
    let user =
        User { secret, user_type: change.user_type.unwrap_or_default(), status: change.status.unwrap_or_default() };
    let user_type = user.user_type;
    parts.broker.controller().create_user(&name, user).await.map_err(http_error)?;
    tracing::info!(user = name, ?user_type, "user created by operator");
    Ok("done\n")
}

pub(super) async fn alter(
    parts: NodeHandles,
    Path(name): Path<String>,
    body: String,
) -> Result<&'static str, HttpError> {
    let UserChange { secret, user_type, status } = read(&body)?;
    let has_new_secret = secret.is_some();
    parts.broker.controller().alter_user(&name, UserEdit { secret, user_type, status }).await.map_err(http_error)?;
    tracing::info!(user = name, ?user_type, ?status, has_new_secret, "user altered by operator");
    Ok("done\n")
}

pub(super) async fn delete(parts: NodeHandles, Path(name): Path<String>) -> Result<&'static str, HttpError> {
    parts.broker.controller().delete_user(&name).await.map_err(http_error)?;
    tracing::info!(user = name, "user deleted by operator");
    Ok("done\n")
}

/// Parses the body. Errors give only the position, because the text may contain a secret.
fn read(body: &str) -> Result<UserChange, HttpError> {
    serde_json::from_str(body).map_err(|error| {
        let place = format!("invalid request body at column {}\n", error.column());
        (StatusCode::BAD_REQUEST, place)
    })
}

fn http_error(error: UserError) -> HttpError {
    let status = match &error {
        UserError::Unknown(_) => StatusCode::NOT_FOUND,
        UserError::Exists(_) => StatusCode::CONFLICT,
        UserError::Invalid(_) => StatusCode::BAD_REQUEST,
        UserError::Broker(BrokerError::LeaderNotAvailable | BrokerError::RequestTimedOut(_)) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        UserError::Broker(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, format!("{error}\n"))
}
