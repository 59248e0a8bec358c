//! One HTTP request to one node, on a connection of its own.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use duolog_http_client::{Method, Request, Response, header};
use duolog_kafka_client::{Address, CleartextError, Login, Security};
use duolog_security::tls::{ClientFiles, Connector};
use duolog_security::token_source::TokenError;
use tokio::time::{Instant, timeout_at};

/// After this time for connecting, another node is tried.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A request without a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// The request was not sent.
    #[error("cannot connect to {address}: {reason}")]
    Connect { address: Address, reason: String },
    /// The TLS handshake failed. A retry would fail too.
    #[error("cannot connect to {address}: {reason}")]
    Tls { address: Address, reason: String },
    /// The login needs TLS.
    #[error(transparent)]
    Cleartext(#[from] CleartextError),
    /// The login has no token.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The node may have received the request.
    #[error("{address}: {reason}")]
    NoResponse { address: Address, reason: String },
}

/// Sends a request with an optional JSON body, and returns the response regardless of its status. `limit` includes
/// connecting.
pub(super) async fn exchange(
    security: &Security,
    address: &Address,
    method: &Method,
    path: &str,
    body: Option<&str>,
    limit: Duration,
) -> Result<Response, HttpError> {
    let begin = Instant::now();
    let not_sent = |reason: String| HttpError::Connect { address: address.clone(), reason };
    let mut request = Request::builder().method(method).uri(path).header(header::HOST, address.to_string());
    match &security.login {
        Some(Login::Password { user, password, .. }) => {
            security.check_may_send("the password for the HTTP port")?;
            let credentials = BASE64_STANDARD.encode(format!("{user}:{password}"));
            request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
        }
        Some(Login::Token(source)) => {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", source.token().await?))
        }
        None => {}
    }
    if body.is_some() {
        request = request.header(header::CONTENT_TYPE, "application/json");
    }
    let request = request.body(body.unwrap_or_default().to_owned()).map_err(|error| not_sent(error.to_string()))?;
    let stream = match timeout_at(begin + limit.min(CONNECT_LIMIT), security.connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
            return Err(HttpError::Tls { address: address.clone(), reason: error.to_string() });
        }
        Ok(Err(error)) => return Err(not_sent(error.to_string())),
        Err(_) => return Err(not_sent("timed out".to_owned())),
    };
    let round_trip = duolog_http_client::send(Box::new(stream), request, RESPONSE_BYTES_MAX);
    let result = match timeout_at(begin + limit, round_trip).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {:.0} s", limit.as_secs_f64())),
    };
    result.map_err(|reason| HttpError::NoResponse { address: address.clone(), reason })
}

/// Requests `/health` from a node's HTTP port. `tls` is the node's CA file and the name in its certificate.
///
/// # Errors
/// The node does not respond within `limit`, or does not serve clients. The error has the node's reasons.
pub fn check_ready(address: SocketAddr, tls: Option<(PathBuf, String)>, limit: Duration) -> anyhow::Result<()> {
    let (ca, server_name) = tls.unzip();
    let tls = ca.map(|ca| Connector::for_client(&ClientFiles { ca: Some(ca), ..ClientFiles::default() }, false));
    let security = Security { tls: tls.transpose()?, server_name, ..Security::default() };
    let address = Address { host: address.ip().to_string(), port: address.port() };
    let request = async { Ok(exchange(&security, &address, &Method::GET, "/health", None, limit).await?) };
    let Response { status, body } = crate::terminal::run::block_on(request)?;
    anyhow::ensure!(status == 200, "{} (status {status})", body.trim().replace('\n', "; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// Sends a request to a server that responds with `response`.
    fn check(response: &'static str) -> anyhow::Result<()> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert_ne!(stream.read(&mut [0; 1024]).unwrap(), 0);
            stream.write_all(response.as_bytes()).unwrap();
        });
        check_ready(address, None, Duration::from_secs(60))
    }

    #[test]
    fn only_a_complete_response_with_status_200_is_ready() {
        check("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
        for (response, expected) in [
            ("HTTP/1.1 503 x\r\n\r\na\nb\n", "a; b (status 503)"),
            ("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nok", "incomplete"),
            ("HTTP/1.1\r\n\r\n", "no HTTP response"),
            ("\0\0\0\x10", "no HTTP response"),
        ] {
            let error = check(response).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
