//! Defences against web pages that use an operator's browser. They also protect a cluster without authentication.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, header};
use duolog_admin_api::ErrorCode;

use super::error::{ApiError, ApiResult};

/// Rejects a change that a page of another origin requests. Browsers send `Sec-Fetch-Site` or `Origin` with every change. Other
/// clients send neither.
pub(super) fn check_origin(method: &Method, headers: &HeaderMap) -> ApiResult<()> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let is_own = match (text("sec-fetch-site"), text("origin")) {
        _ if matches!(*method, Method::GET | Method::HEAD) => true,
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, host)| Some(host) == text("host")),
        (None, None) => true,
    };
    if is_own {
        return Ok(());
    }
    let message = "a page of another origin sent this request: use the console at this node's own address";
    Err(ApiError::new(ErrorCode::Forbidden, message))
}

/// Rejects a host name that is not this node's. The owner of any other name can point it to a loopback address (DNS rebinding).
pub(super) fn check_host(headers: &HeaderMap, is_own: impl FnOnce(&str) -> bool) -> ApiResult<()> {
    let Some(value) = headers.get(header::HOST) else { return Ok(()) };
    let authority = Authority::try_from(value.as_bytes()).ok();
    let host = authority.as_ref().map_or("", Authority::host).to_ascii_lowercase();
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if is_address || host == "localhost" || host.ends_with(".localhost") || is_own(&host) {
        return Ok(());
    }
    let message = format!(
        "host {host:?} is not a name of this node: use localhost, an IP address or the node's advertised host, or enable authentication"
    );
    Err(ApiError::new(ErrorCode::Forbidden, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (header::HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_own_pages_and_other_clients_may_change() {
        for (pairs, expected) in [
            (&[][..], true),
            (&[("origin", "http://node:8090")], true),
            (&[("origin", "https://proxy"), ("sec-fetch-site", "same-origin")], true),
            (&[("origin", "http://node:3000")], false),
            (&[("origin", "null")], false),
            (&[("origin", "http://node:8090"), ("sec-fetch-site", "same-site")], false),
        ] {
            let headers = headers(&[pairs, &[("host", "node:8090")]].concat());
            assert_eq!(check_origin(&Method::POST, &headers).is_ok(), expected, "{pairs:?}");
            assert!(check_origin(&Method::GET, &headers).is_ok());
        }
    }

    #[test]
    fn only_own_names_reach_a_loopback_address() {
        let accepts = |host| check_host(&headers(&[("host", host)]), |host| host == "node").is_ok();
        assert_eq!(["127.0.0.1:8090", "[::1]:8090", "LOCALHOST", "node:1"].map(accepts), [true; 4]);
        assert_eq!(["other.example:8090", "localhost.example", "a b"].map(accepts), [false; 3]);
    }
}
