//! GET requests to a node, with size and time limits.

use std::time::Duration;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;

pub struct HttpResponse {
    pub status: u16,
    pub body: String,
}

/// Returns the response, regardless of its status.
///
/// # Errors
/// The node is unreachable, or the response is not HTTP, is too large, or is incomplete after `limit`.
pub fn get(port: u16, path: &str, limit: Duration) -> Result<HttpResponse, ureq::Error> {
    let config = ureq::Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let agent = config.timeout_global(Some(limit)).build().new_agent();
    let mut response = agent.get(format!("http://127.0.0.1:{port}{path}")).call()?;
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).lossy_utf8(true).read_to_string()?;
    Ok(HttpResponse { status: response.status().as_u16(), body })
}
