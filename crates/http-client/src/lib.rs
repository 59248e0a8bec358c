//! The HTTP client: one request on a connection that the caller has opened, with or without TLS.
//!
//! It uses no proxy and follows no redirect. The caller sets the timeout.

#![warn(missing_docs)]

use std::error::Error;
use std::io;

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body, Bytes};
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
/// The response is not HTTP, is incomplete, or has a body of more than `bytes_max` (`FileTooLarge`).
pub async fn send(connection: Box<dyn Connection>, request: Request<String>, bytes_max: usize) -> io::Result<Response> {
    let closed = |error: hyper::Error| io::Error::other(format!("no HTTP response ({error})"));
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(closed)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(driver));
    read(sender.send_request(request).await.map_err(closed)?, bytes_max).await
}

/// Reads the body of a response.
///
/// # Errors
/// The body is incomplete, or has more than `bytes_max` (`FileTooLarge`).
pub async fn read<B>(response: hyper::Response<B>, bytes_max: usize) -> io::Result<Response>
where
    B: Body<Data = Bytes, Error: Error + Send + Sync + 'static> + Unpin,
{
    let status = response.status().as_u16();
    let has_framing =
        [header::CONTENT_LENGTH, header::TRANSFER_ENCODING].iter().any(|name| response.headers().contains_key(name));
    let mut frames = Limited::new(response.into_body(), bytes_max);
    let mut body = Vec::new();
    while let Some(frame) = frames.frame().await {
        match frame {
            Ok(frame) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
            // Only the close ends such a body, and many servers close without TLS's close_notify.
            Err(error) if !has_framing && is_unexpected_end(&*error) => break,
            Err(error) if error.is::<LengthLimitError>() => {
                return Err(io::Error::new(
                    io::ErrorKind::FileTooLarge,
                    format!("the response exceeds {bytes_max} bytes"),
                ));
            }
            Err(error) => return Err(io::Error::other(format!("the response is incomplete ({error})"))),
        }
    }
    Ok(Response { status, body: String::from_utf8_lossy(&body).into_owned() })
}

fn is_unexpected_end(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source()).any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
    })
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadBuf};

    use super::*;

    /// The end of a TLS stream without close_notify.
    struct AbruptEnd;

    impl AsyncRead for AbruptEnd {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
        }
    }

    #[tokio::test]
    async fn abrupt_end_completes_only_a_body_without_a_length() {
        for (headers, bytes_max, expected) in [("", 2, Some("{}")), ("", 1, None), ("content-length: 3\r\n", 9, None)] {
            let (client, mut server) = tokio::io::duplex(1_024);
            tokio::spawn(async move {
                server.read_u8().await.unwrap();
                server.write_all(format!("HTTP/1.0 200 OK\r\n{headers}\r\n{{}}").as_bytes()).await.unwrap();
            });
            let (input, output) = tokio::io::split(client);
            let connection = Box::new(tokio::io::join(input.chain(AbruptEnd), output));
            let response = send(connection, Request::new(String::new()), bytes_max).await;
            assert_eq!(response.ok().map(|response| response.body).as_deref(), expected, "{headers}");
        }
    }
}
