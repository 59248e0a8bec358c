//! The files of the web console. They need no credentials and are served during recovery: all data comes from the API.

use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use super::error::ApiError;
use super::routes::{Permission, Routes};

/// The page loads only its own files, runs no inline code, cannot turn a string into markup, and cannot be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) fn add(routes: &mut Routes) {
    for path in ["/", "/assets/{file}"] {
        routes.undocumented(path, Permission::Open, get(file));
    }
}

async fn file(uri: Uri, request: HeaderMap) -> Result<Response, ApiError> {
    let path = uri.path().strip_prefix('/').filter(|path| !path.is_empty()).unwrap_or(duolog_console::INDEX);
    let asset = duolog_console::asset(path).ok_or_else(|| ApiError::not_found("the console has no such file"))?;
    let headers = [
        (header::CONTENT_TYPE, asset.content_type),
        (header::ETAG, asset.etag.as_str()),
        // A browser revalidates each file, so it gets the new console after an upgrade.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ];
    if request.get(header::IF_NONE_MATCH).is_some_and(|etag| etag.as_bytes() == asset.etag.as_bytes()) {
        return Ok((StatusCode::NOT_MODIFIED, headers).into_response());
    }
    Ok((headers, asset.bytes).into_response())
}
