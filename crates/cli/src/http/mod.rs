//! HTTP requests to nodes: GET and POST with one request per connection, and fan-out to all nodes.

mod nodes;

use std::time::Duration;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::{BodyExt, Limited};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::arguments::addresses;
use crate::client::Address;
use crate::security::{Login, Security, SecurityArgs};

pub(crate) use nodes::{NodeResponse, query_all};

const LIMIT: Duration = Duration::from_secs(5);
/// The timeout of changes, which a node retries for up to 30 s.
const CHANGE_LIMIT: Duration = Duration::from_secs(35);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// An HTTP response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

/// A client of the HTTP ports of one cluster.
pub(crate) struct HttpClient {
    /// The addresses that the user gave.
    pub(crate) addresses: Vec<Address>,
    security: Security,
}

impl HttpClient {
    /// `http` is the value of `--http`.
    pub(crate) fn new(http: &str, security: &SecurityArgs) -> anyhow::Result<Self> {
        Ok(Self { addresses: addresses(http).with_context(|| format!("--http {http:?}"))?, security: security.load()? })
    }

    /// Returns the body of a 200 response.
    ///
    /// # Errors
    /// The node is unreachable, the status is not 200, or the response is not HTTP.
    pub(crate) async fn get(&self, address: &Address, path: &str) -> anyhow::Result<String> {
        self.get_within(address, path, LIMIT).await
    }

    /// Like [`Self::get`], with a custom timeout for slow requests.
    pub(crate) async fn get_within(&self, address: &Address, path: &str, limit: Duration) -> anyhow::Result<String> {
        let Response { status, body } = self.exchange(address, "GET", path, "", limit).await?;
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
    pub(crate) async fn call(
        &self,
        address: &Address,
        method: &str,
        path: &str,
        body: &str,
    ) -> anyhow::Result<Response> {
        self.exchange(address, method, path, body, if method == "GET" { LIMIT } else { CHANGE_LIMIT }).await
    }

    async fn exchange(
        &self,
        address: &Address,
        method: &str,
        path: &str,
        body: &str,
        limit: Duration,
    ) -> anyhow::Result<Response> {
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, address.to_string());
        if let Some(Login { user, password, .. }) = &self.security.login {
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))),
            );
        }
        let request = request.body(body.to_owned())?;
        let stream = timeout(LIMIT, self.security.connect(address)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let stream = stream.map_err(|error| match error.kind() {
            std::io::ErrorKind::InvalidData => anyhow::anyhow!("cannot connect to {address}: {error}"),
            _ => anyhow::anyhow!("cannot connect to {address}: {error}; is a node running there, and is this its HTTP port (listen.http)?"),
        })?;
        let round_trip = async {
            let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
            let response = sender.send_request(request).await.with_context(|| {
                format!(
                    "{address}: expected HTTP, found something else; is this the HTTP port? And {}",
                    self.security.closed_hint()
                )
            })?;
            let status = response.status().as_u16();
            let bytes = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            let bytes = bytes
                .map_err(anyhow::Error::from_boxed)
                .with_context(|| format!("{method} {path} at {address}: the response is incomplete"))?;
            let mut body = String::from_utf8(bytes.to_bytes().into())
                .with_context(|| format!("the response of {address} is not UTF-8"))?;
            if status == 401 {
                body = format!("{}; check --username and --password", body.trim());
            }
            Ok(Response { status, body })
        };
        timeout(limit, round_trip).await.with_context(|| format!("{address}: no response within {limit:?}"))?
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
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
        let client = HttpClient { addresses: Vec::new(), security: Security::default() };
        crate::run::block_on(client.exchange(&address.parse()?, "GET", "/", "", CHANGE_LIMIT))
    }

    #[test]
    fn incomplete_response_is_rejected() {
        let of = |status, body: &str| Response { status, body: body.to_owned() };
        assert_eq!(receive("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap(), of(200, "ok"));
        assert_eq!(receive("HTTP/1.1 500 x\r\n\r\nbroken").unwrap(), of(500, "broken"));
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nok", "incomplete"),
            ("HTTP/1.1\r\n\r\n", "expected HTTP"),
            ("\0\0\0\x10", "expected HTTP"),
        ] {
            let error = receive(response).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
