//! Requests to the services that a config names by URL: an OpenID provider and a schema registry.
//!
//! They use the proxy in `HTTPS_PROXY` or `HTTP_PROXY`, except for loopback and the hosts in `NO_PROXY`.

use std::error::Error;
use std::io;
use std::time::Duration;

pub use duolog_http_client::{Response, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Client;
use reqwest::redirect::{Attempt, Policy};

use crate::tls::system_client_config;

/// The addresses of a host share it, so a silent one leaves time for the next.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);
const REDIRECTS_MAX: usize = 5;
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
    match url.scheme_str() {
        Some("https") => url.host().is_some(),
        Some("http") => is_loopback(url),
        _ => false,
    }
}

fn is_loopback(url: &Uri) -> bool {
    url.host().is_some_and(duolog_types::is_loopback)
}

/// Sends a GET request, with the URL's user information as its login. It trusts the CAs of the operating system. The caller sets
/// the timeout.
///
/// # Errors
/// There is no complete response of at most `bytes_max`. The error does not contain the URL's login.
pub async fn get(url: &Uri, bytes_max: usize) -> io::Result<Response> {
    send(url, None, bytes_max).await
}

/// As [`get`], or a POST request with a form, which follows no redirect.
pub(crate) async fn send(url: &Uri, form: Option<Form<'_>>, bytes_max: usize) -> io::Result<Response> {
    // It reads files.
    let tls = tokio::task::spawn_blocking(system_client_config).await?.map_err(io::Error::other)?;
    let mut builder = Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent("duolog")
        .connect_timeout(CONNECT_TIMEOUT)
        .referer(false)
        .redirect(if form.is_some() { Policy::none() } else { Policy::custom(redirect) });
    if is_loopback(url) {
        builder = builder.no_proxy();
    }
    let client = builder.build().map_err(cause)?;
    let request = match form {
        None => client.get(url.to_string()),
        // RFC 6749, section 2.3.1.
        Some(Form { fields, client_id, client_secret }) => {
            client.post(url.to_string()).basic_auth(escape(client_id), Some(escape(client_secret))).form(fields)
        }
    };
    duolog_http_client::read::<reqwest::Body>(request.send().await.map_err(cause)?.into(), bytes_max).await
}

/// A redirect never leads from TLS or from loopback to plaintext on the network. reqwest drops the login at another origin.
fn redirect(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    let is_safe = attempt.url().scheme() == "https"
        || attempt.previous().last().is_some_and(|from| from.origin() == attempt.url().origin());
    if is_safe && attempt.previous().len() <= REDIRECTS_MAX { attempt.follow() } else { attempt.stop() }
}

/// The innermost error. The outer ones name only the step and the URL.
fn cause(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
    io::Error::other(causes.last().unwrap_or(&error).to_string())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Responds to each request with what `respond` makes of its head. Returns the URL.
    async fn serve(respond: impl Fn(&str) -> String + Send + 'static) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(char::from(stream.read_u8().await.unwrap()));
                }
                stream.write_all(format!("HTTP/1.0 {}", respond(&head)).as_bytes()).await.unwrap();
            }
        });
        url
    }

    fn echo(head: &str) -> String {
        format!("200 OK\r\n\r\n{head}")
    }

    async fn fetch(url: &str) -> Response {
        get(&url.parse().unwrap(), 1_024).await.unwrap()
    }

    #[tokio::test]
    async fn redirects_keep_the_login_and_never_reach_another_plaintext_origin() {
        let other = serve(echo).await;
        let url = serve(move |head| match head.split(' ').nth(1).unwrap() {
            "/moved" => "302 Found\r\nlocation: /keys\r\n\r\n".to_owned(),
            "/loop" => "302 Found\r\nlocation: /loop\r\n\r\n".to_owned(),
            "/away" => format!("302 Found\r\nlocation: {other}/keys\r\n\r\n"),
            _ => echo(head),
        });
        let url = url.await.replace("//", "//ann:a%40b@");
        let body = fetch(&format!("{url}/moved")).await.body;
        assert!(body.starts_with("GET /keys ") && body.contains("Basic YW5uOmFAYg=="), "{body}");
        for path in ["loop", "away"] {
            assert_eq!(fetch(&format!("{url}/{path}")).await.status, 302, "{path}");
        }
    }

    #[tokio::test]
    async fn proxy_of_the_environment_serves_all_but_loopback() {
        let proxy = serve(echo).await;
        let direct = serve(|_| "204 No Content\r\n\r\n".to_owned()).await;
        // SAFETY: each test has its own process, and this one has no second thread yet.
        unsafe {
            std::env::set_var("HTTP_PROXY", proxy);
            std::env::set_var("NO_PROXY", "other.invalid");
        }
        // This host counts as remote, although it is this machine.
        let remote = direct.replace("127.0.0.1", "0.0.0.0");
        assert!(fetch(&remote).await.body.starts_with(&format!("GET {remote}/ ")));
        assert_eq!(fetch(&direct).await.status, 204);
    }
}
