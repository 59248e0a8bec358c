//! The routes for orchestrators and Prometheus. They respond with text.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use duolog_broker::prometheus;

use super::error::ApiResult;
use super::routes::{Permission, Routes, route};
use super::{HttpState, NodeHandles};

pub(super) fn add(routes: &mut Routes) {
    routes.documented("", Permission::Open, route!(health));
    routes.documented("", Permission::Open, route!(live));
    routes.documented("", Permission::Metrics, route!(metrics));
}

/// Readiness check for load balancers and orchestrators.
#[utoipa::path(get, path = "/health", responses((status = 200, body = String), (status = 503, body = String)))]
async fn health(State(http_state): State<HttpState>) -> (StatusCode, String) {
    let parts = match http_state.handles() {
        Ok(parts) => parts,
        Err(recovering) => return (StatusCode::SERVICE_UNAVAILABLE, format!("{recovering}\n")),
    };
    let mut awaited = parts.awaited_user.lock().unwrap_or_else(PoisonError::into_inner);
    awaited.take_if(|name| parts.broker.authorizer().user(name).is_ok());
    match parts.broker.unready() {
        reasons if reasons.is_empty() && awaited.is_some() => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready: creating the first user\n".to_owned())
        }
        reasons if reasons.is_empty() && parts.is_accepting.load(Ordering::Relaxed) => {
            // An unfit node stays ready: it serves as a follower, and leads if all nodes are unfit.
            let causes = parts.broker.replication().fitness().reasons().into_values();
            (StatusCode::OK, causes.fold("ready\n".to_owned(), |text, cause| format!("{text}unfit to lead: {cause}\n")))
        }
        reasons if reasons.is_empty() => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready: loading topic metadata\n".to_owned())
        }
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n"),
    }
}

/// Liveness check. It ignores other nodes, so that their failure does not get this node restarted.
#[utoipa::path(get, path = "/live", responses((status = 200, body = String)))]
async fn live() -> &'static str {
    "alive\n"
}

/// This node's metrics, for Prometheus.
#[utoipa::path(get, path = "/metrics", responses((status = 200, body = String)))]
async fn metrics(parts: NodeHandles) -> ApiResult<Response> {
    // Disk I/O must not block client tasks.
    let text = tokio::task::spawn_blocking(move || prometheus::encode(&parts.registry)).await?;
    Ok(([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], text).into_response())
}
