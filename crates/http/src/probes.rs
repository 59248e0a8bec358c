//! The routes for orchestrators and Prometheus. They respond with text.

use std::io::Write;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use duolog_broker::prometheus;
use flate2::Compression;
use flate2::write::GzEncoder;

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
async fn metrics(parts: NodeHandles, request: HeaderMap) -> ApiResult<Response> {
    parts.broker.operations().prepare_metrics().await;
    // Disk I/O and compression must not block client tasks.
    Ok(tokio::task::spawn_blocking(move || metrics_response(prometheus::encode(&parts.registry), &request)).await?)
}

fn metrics_response(text: String, request: &HeaderMap) -> Response {
    let headers = [(header::CONTENT_TYPE, prometheus::CONTENT_TYPE), (header::VARY, "accept-encoding")];
    if !accepts_gzip(request) {
        return (headers, text).into_response();
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let body = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).expect("Vec writes cannot fail");
    (headers, [(header::CONTENT_ENCODING, "gzip")], body).into_response()
}

/// Whether `Accept-Encoding` lists gzip with a weight above 0 (RFC 9110, 12.5.3).
fn accepts_gzip(request: &HeaderMap) -> bool {
    let lists = request.get_all(header::ACCEPT_ENCODING).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|item| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, number)| number.trim().parse::<f32>().ok());
        coding.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use flate2::read::GzDecoder;

    use super::*;

    #[tokio::test]
    async fn metrics_are_compressed_only_on_request() {
        for (accepted, is_compressed) in
            [("gzip", true), ("br, GZIP ; q=0.5", true), ("gzip;q=0", false), ("identity", false), ("", false)]
        {
            let request = HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(accepted))]);
            let response = metrics_response("up 1".to_owned(), &request);
            assert_eq!(response.headers().contains_key(header::CONTENT_ENCODING), is_compressed, "{accepted}");
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            let text = match is_compressed {
                true => std::io::read_to_string(GzDecoder::new(&body[..])),
                false => std::io::read_to_string(&body[..]),
            };
            assert_eq!(text.unwrap(), "up 1");
        }
    }
}
