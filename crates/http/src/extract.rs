//! The parts of a request. Unlike axum's extractors, these fail with an [`ApiError`].

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::{header, request};
use axum::response::{IntoResponse, Response};
use duolog_admin_api::{ErrorCode, name_in};
use futures_util::StreamExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::audit::AuditEvent;
use super::error::{ApiError, ApiResult};

/// Largest body. It fits a record of the default `max.message.bytes` in any encoding.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;
/// Most values in a JSON body. A value of a few bytes takes a hundred times as much memory once it is parsed.
const BODY_VALUES_MAX: usize = 100_000;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A JSON body of a request or a response. A request needs no `Content-Type`, and an empty body counts as `{}`.
pub(super) struct Json<T>(pub(super) T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> ApiResult<Self> {
        let event = request.extensions().get::<AuditEvent>().cloned();
        let body = read(request.into_body(), BODY_BYTES_MAX).await?;
        if count_values(&body) > BODY_VALUES_MAX {
            let message = format!("the request body has more than {BODY_VALUES_MAX} JSON values: send less at a time");
            return Err(ApiError::new(ErrorCode::TooLarge, message));
        }
        let parsed = serde_json::from_slice::<T>(if body.is_empty() { b"{}" } else { &body });
        // An invalid body may have a secret anywhere.
        if let Some(event) = event.filter(|_| parsed.is_ok())
            && let Ok(body) = serde_json::from_slice(&body)
        {
            event.add_body(body);
        }
        parsed.map(Self).map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
    }
}

/// The number of array elements and object members in JSON text. An empty array or object counts as having one.
fn count_values(json: &[u8]) -> usize {
    let mut count = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in json {
        match *byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let mut body = serde_json::to_vec(&self.0).expect("a response is plain data");
        body.push(b'\n');
        ([(header::CONTENT_TYPE, "application/json")], body).into_response()
    }
}

/// A small JSON body with a password or a secret. An error gives only the position, because serde's messages quote the input.
pub(super) struct SecretJson<T, const BYTES_MAX: usize = { 16 << 10 }>(pub(super) T);

impl<T: DeserializeOwned, S: Sync, const BYTES_MAX: usize> FromRequest<S> for SecretJson<T, BYTES_MAX> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> ApiResult<Self> {
        serde_json::from_slice(&read(request.into_body(), BYTES_MAX).await?).map(Self).map_err(|error| {
            let line = error.line();
            let column = error.column();
            ApiError::invalid(format!(
                "invalid request body at line {line}, column {column}: /api/v1/openapi.json describes the expected object"
            ))
        })
    }
}

/// The bytes of a body.
pub(super) struct RawBody(pub(super) Bytes);

impl<S: Sync> FromRequest<S> for RawBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> ApiResult<Self> {
        read(request.into_body(), BODY_BYTES_MAX).await.map(Self)
    }
}

async fn read(body: Body, bytes_max: usize) -> ApiResult<Bytes> {
    let reading = async {
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.next().await {
            let chunk =
                chunk.map_err(|error| ApiError::invalid(format!("failed to read the request body: {error}")))?;
            if bytes.len() + chunk.len() > bytes_max {
                let message = format!("the request body has more than {bytes_max} bytes: send less at a time");
                return Err(ApiError::new(ErrorCode::TooLarge, message));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.into())
    };
    let late = |_| ApiError::invalid(format!("the request body did not arrive within {} s", BODY_TIMEOUT.as_secs()));
    tokio::time::timeout(BODY_TIMEOUT, reading).await.map_err(late)?
}

/// The query string.
pub(super) struct Query<T>(pub(super) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut request::Parts, _: &S) -> ApiResult<Self> {
        let parsed = serde_urlencoded::from_str(parts.uri.query().unwrap_or_default());
        parsed.map(Self).map_err(|error| ApiError::invalid(format!("invalid query: {error}")))
    }
}

/// The parameters of the path: one value, or a tuple. Use [`Name`] for text.
pub(super) struct Path<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut request::Parts, state: &S) -> ApiResult<Self> {
        let path = axum::extract::Path::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|error| ApiError::invalid(error.body_text()))
    }
}

/// A name in a path, as [`duolog_admin_api::segment`] writes it.
pub(super) struct Name(pub(super) String);

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|segment| Self(name_in(&segment).to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_outside_strings() {
        assert_eq!(count_values(br#"{"a": [1, 2, 3]}"#), 4);
        assert_eq!(count_values(br#"["[{,\",,", "\\", 1]"#), 3);
    }
}
