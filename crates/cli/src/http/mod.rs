//! HTTP requests to nodes: GET and POST with one request per connection, and fan-out to all nodes.

mod nodes;

use std::io::{ErrorKind, Read};
use std::time::Duration;

use anyhow::{Context, bail};
use ureq::http::Request;
use ureq::{Agent, Error, Timeout};

use crate::client::Address;

pub(crate) use nodes::{NodeResponse, query_all};

const LIMIT: Duration = Duration::from_secs(5);
/// The timeout of changes, which a node retries for up to 30 s.
const CHANGE_LIMIT: Duration = Duration::from_secs(35);
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// An HTTP response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

/// Returns the body of a 200 response.
///
/// # Errors
/// The node is unreachable, the status is not 200, or the response is not HTTP.
pub(crate) async fn get(address: &Address, path: &str) -> anyhow::Result<String> {
    get_within(address, path, LIMIT).await
}

/// Like [`get`], with a custom timeout for slow requests.
///
/// # Errors
/// As [`get`].
pub(crate) async fn get_within(address: &Address, path: &str, limit: Duration) -> anyhow::Result<String> {
    let Response { status, body } = exchange_within(address, "GET", path, "", limit).await?;
    match status {
        200 => Ok(body),
        404 if body.is_empty() => {
            bail!("{address}: the node does not support {path}: its Duolog version differs from this command's")
        }
        other => bail!("{address}: {} (status {other})", body.trim()),
    }
}

/// Returns the response, regardless of its status.
///
/// # Errors
/// The node is unreachable, or the response is not HTTP.
pub(crate) async fn call(address: &Address, method: &str, path: &str, body: &str) -> anyhow::Result<Response> {
    exchange_within(address, method, path, body, if method == "GET" { LIMIT } else { CHANGE_LIMIT }).await
}

async fn exchange_within(
    address: &Address,
    method: &str,
    path: &str,
    body: &str,
    limit: Duration,
) -> anyhow::Result<Response> {
    let (address, method, path, body) = (address.to_string(), method.to_owned(), path.to_owned(), body.to_owned());
    tokio::task::spawn_blocking(move || exchange(&address, &method, &path, &body, limit)).await?
}

fn exchange(address: &str, method: &str, path: &str, body: &str, limit: Duration) -> anyhow::Result<Response> {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let agent = config.timeout_connect(Some(LIMIT)).timeout_global(Some(limit)).build().new_agent();
    let request = Request::builder().method(method).uri(format!("http://{address}{path}"));
    let sent = if method == "GET" { agent.run(request.body(())?) } else { agent.run(request.body(body)?) };
    let response = sent.map_err(|error| explain(error, address, limit))?;
    let (status, length) = (response.status().as_u16(), response.body().content_length());
    let mut bytes = Vec::new();
    let read = response.into_body().into_reader().take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes);
    match (read.map_err(Error::from), length) {
        (Err(error @ Error::Timeout(_)), _) | (Err(error), None) => return Err(explain(error, address, limit)),
        (_, Some(length)) if length != bytes.len() as u64 => {
            bail!("{method} {path} at {address}: the response was truncated after {} of {length} bytes", bytes.len())
        }
        _ => {}
    }
    let body = String::from_utf8(bytes).with_context(|| format!("the response of {address} is not UTF-8"))?;
    Ok(Response { status, body })
}

/// Adds the likely cause to a failed request.
fn explain(error: Error, address: &str, limit: Duration) -> anyhow::Error {
    let not_http = format!("{address}: expected HTTP, found something else; is this the HTTP port?");
    let cause = match &error {
        Error::Timeout(phase) if !matches!(phase, Timeout::Connect) => {
            format!("{address}: no response within {limit:?}")
        }
        Error::Protocol(_) => not_http,
        Error::Io(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => not_http,
        _ => format!("cannot connect to {address}; is a node running there, and is this its HTTP port (listen.http)?"),
    };
    anyhow::Error::new(error).context(cause)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;

    /// Sends a request to a server that responds with `response`.
    fn receive(response: &'static str) -> anyhow::Result<Response> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert_ne!(stream.read(&mut [0; 1024]).unwrap(), 0);
            stream.write_all(response.as_bytes()).unwrap();
        });
        exchange(&address, "GET", "/", "", CHANGE_LIMIT)
    }

    #[test]
    fn incomplete_response_is_rejected() {
        let of = |status, body: &str| Response { status, body: body.to_owned() };
        assert_eq!(receive("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap(), of(200, "ok"));
        assert_eq!(receive("HTTP/1.1 500 x\r\n\r\nbroken").unwrap(), of(500, "broken"));
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nok", "truncated after 2 of 3"),
            ("HTTP/1.1\r\n\r\n", "expected HTTP"),
            ("\0\0\0\x10", "expected HTTP"),
        ] {
            let error = receive(response).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
