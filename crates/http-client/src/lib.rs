//! The HTTP client: one request on a connection that the caller has opened, with or without TLS.
//!
//! It uses no proxy and follows no redirect. The caller sets the timeout.

#![warn(missing_docs)]

use std::io;

use http_body_util::{BodyExt, Limited};
pub use hyper::{Method, Request, Uri, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

/// An open connection. It is boxed, so that hyper's client has one type.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// A complete response.
#[derive(Debug, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Invalid UTF-8 is replaced.
    pub body: String,
}

/// Sends a request, which needs a `Host` header. Returns the response regardless of its status.
///
/// # Errors
/// The response is not HTTP, is incomplete, or has a body of more than `bytes_max`.
pub async fn send(connection: Box<dyn Connection>, request: Request<String>, bytes_max: usize) -> io::Result<Response> {
    let closed = |error: hyper::Error| io::Error::other(format!("no HTTP response ({error})"));
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(closed)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(driver));
    let response = sender.send_request(request).await.map_err(closed)?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), bytes_max).collect().await;
    let body = body.map_err(|error| io::Error::other(format!("the response is incomplete ({error})")))?;
    Ok(Response { status, body: String::from_utf8_lossy(&body.to_bytes()).into_owned() })
}
