//! A minimal HTTP/1.1 client: GET and POST with one request per connection, and fan-out to all nodes.

mod nodes;

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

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
pub(crate) async fn call(address: &Address, method: &str, path: &str) -> anyhow::Result<Response> {
    call_with(address, method, path, "").await
}

/// Like [`call`], with a request body.
///
/// # Errors
/// As [`call`].
pub(crate) async fn call_with(address: &Address, method: &str, path: &str, body: &str) -> anyhow::Result<Response> {
    exchange_within(address, method, path, body, if method == "GET" { LIMIT } else { CHANGE_LIMIT }).await
}

async fn exchange_within(
    address: &Address,
    method: &str,
    path: &str,
    body: &str,
    limit: Duration,
) -> anyhow::Result<Response> {
    let response = timeout(limit, exchange(address, method, path, body)).await;
    let response = response.with_context(|| format!("{address}: no response within {limit:?}"))??;
    parse(&response).with_context(|| format!("{method} {path} at {address}"))
}

async fn exchange(address: &Address, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
    let connecting = timeout(LIMIT, TcpStream::connect((address.host.as_str(), address.port)));
    let connected = connecting.await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
    let mut stream = connected.with_context(|| {
        format!("cannot connect to {address}; is a node running there, and is this its HTTP port (listen.http)?")
    })?;
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.with_context(|| address.to_string())?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await.with_context(|| address.to_string())?;
    String::from_utf8(response).with_context(|| format!("the response of {address} is not UTF-8"))
}

fn parse(response: &str) -> anyhow::Result<Response> {
    let (head, body) =
        response.split_once("\r\n\r\n").context("expected HTTP, found something else; is this the HTTP port?")?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.context("expected HTTP, found something else; is this the HTTP port?")?;
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    if let Some(length) = length {
        ensure!(body.len() == length, "the response was truncated after {} of {length} bytes", body.len());
    }
    Ok(Response { status, body: body.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_answer_is_taken() {
        let of = |status, body: &str| Response { status, body: body.to_owned() };
        assert_eq!(parse("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap(), of(200, "ok"));
        assert_eq!(parse("HTTP/1.1 500 x\r\n\r\nbroken").unwrap(), of(500, "broken"));
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nok", "truncated after 2 of 3"),
            ("HTTP/1.1\r\n\r\n", "expected HTTP"),
            ("\0\0\0\x10", "expected HTTP"),
        ] {
            let error = parse(response).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
