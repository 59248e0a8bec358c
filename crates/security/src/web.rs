//! Requests to the services that a config names by URL: an OpenID provider and a schema registry.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use duolog_http_client::{Connection, Method, Request, header};
pub use duolog_http_client::{Response, Uri};
use duolog_net::connect_tcp_within;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::tls::{ClientFiles, Connector};

/// Per address of the host. It leaves time for the next ones, and for one retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_250);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The body of a POST request, and the client that sends it.
pub(crate) struct Form<'a> {
    pub(crate) fields: &'a [(&'a str, &'a str)],
    pub(crate) client_id: &'a str,
    pub(crate) client_secret: &'a str,
}

/// Percent-encodes a path segment or a form field.
#[must_use]
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Whether nobody on the network can read or change a request: `https://`, or `http://` on loopback.
pub(crate) fn is_private(url: &Uri) -> bool {
    match (url.scheme_str(), url.host()) {
        (Some("https"), Some(_)) => true,
        (Some("http"), Some(host)) => {
            host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        }
        _ => false,
    }
}

/// Sends a GET request, with the URL's user information as its login. It trusts the CAs of the operating system. The caller sets
/// the timeout.
///
/// # Errors
/// There is no complete response of at most `bytes_max`. The error does not contain the URL's login.
pub async fn get(url: &Uri, bytes_max: usize) -> io::Result<Response> {
    send(url, None, bytes_max).await
}

/// As [`get`], or a POST request with a form.
pub(crate) async fn send(url: &Uri, form: Option<Form<'_>>, bytes_max: usize) -> io::Result<Response> {
    let authority = url.authority().ok_or_else(|| io::Error::other("the URL has no host"))?;
    let (login, address) = authority.as_str().rsplit_once('@').unwrap_or(("", authority.as_str()));
    let mut login: Vec<u8> = percent_decode_str(login).collect();
    let target = url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
    let mut request = Request::get(target).header(header::HOST, address).header(header::USER_AGENT, "duolog");
    let mut body = String::new();
    if let Some(Form { fields, client_id, client_secret }) = form {
        // RFC 6749, section 2.3.1.
        login = format!("{}:{}", escape(client_id), escape(client_secret)).into_bytes();
        body = Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}={}", escape(value)))).join("&");
        request = request.method(Method::POST).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    }
    if !login.is_empty() {
        request = request.header(header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login)));
    }
    let is_tls = url.scheme_str() == Some("https");
    let host = authority.host();
    let tcp =
        connect_tcp_within(host, url.port_u16().unwrap_or(if is_tls { 443 } else { 80 }), CONNECT_TIMEOUT).await?;
    let connection: Box<dyn Connection> = if is_tls {
        // It reads files.
        let connector = tokio::task::spawn_blocking(|| Connector::for_client(&ClientFiles::default(), false)).await?;
        Box::new(connector.map_err(io::Error::other)?.connect(host, tcp).await?)
    } else {
        Box::new(tcp)
    };
    duolog_http_client::send(connection, request.body(body).map_err(io::Error::other)?, bytes_max).await
}
