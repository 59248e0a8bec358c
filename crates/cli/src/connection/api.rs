//! The client of the admin API. Any node responds for the whole cluster, so a request goes to the first that responds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_admin_api::{Cluster, Error, ErrorCode, HealthStatus, PREFIX};
use duolog_http_client::{Method, Response};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::http::{HttpError, exchange};
use super::{Address, Security};

const BACKOFF: Duration = Duration::from_millis(250);
/// No attempt starts with less time than this.
const ATTEMPT_MIN: Duration = Duration::from_millis(500);
/// The time for finding out why a request failed.
const DIAGNOSIS_LIMIT: Duration = Duration::from_secs(3);
/// The number of the cluster's problems that an error names.
const PROBLEMS_MAX: usize = 4;

/// The failures after which a request is repeated until its time limit. In any case, the next node is tried if a node
/// is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// None.
    Never,
    /// The cluster is unavailable and has changed nothing.
    Unavailable,
    /// Also an unknown outcome, or no reachable node. The request must be idempotent.
    Always,
}

/// A client of the admin API. Paths are relative to `/api/v1`. Use `()` for a response without a body.
///
/// Every failure is an [`Error`]. Its code is `Unavailable` if no node is reachable, and `TimedOut` if a response is
/// missing.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    /// Never empty. A node that fails moves to the end.
    nodes: Arc<Mutex<Vec<Address>>>,
    security: Security,
    /// The time limit of a request, including retries.
    limit: Duration,
    retry: Retry,
}

impl Api {
    pub(super) fn new(nodes: Vec<Address>, security: Security, limit: Duration) -> Self {
        assert!(!nodes.is_empty(), "a client needs an address");
        Self { nodes: Arc::new(Mutex::new(nodes)), security, limit, retry: Retry::Unavailable }
    }

    /// The same client with another time limit and other retries.
    pub(crate) fn with(&self, limit: Duration, retry: Retry) -> Self {
        Self { limit, retry, ..self.clone() }
    }

    /// The TLS settings and the login.
    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    /// The time limit of a request.
    pub(crate) fn limit(&self) -> Duration {
        self.limit
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.call(Method::GET, path, None).await
    }

    /// Like [`Self::get`], with the fields of `query` that are not null as parameters.
    pub(crate) async fn query<T: DeserializeOwned>(&self, path: &str, query: &impl Serialize) -> Result<T, Error> {
        self.get(&with_query(path, query)).await
    }

    /// Sends no body for `&()`.
    pub(crate) async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Error> {
        self.call(Method::POST, path, json(body)).await
    }

    pub(crate) async fn patch<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Error> {
        self.call(Method::PATCH, path, json(body)).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        self.call(Method::DELETE, path, None).await
    }

    /// As [`Self::delete`], for a response with a body.
    pub(crate) async fn delete_returning<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.call(Method::DELETE, path, None).await
    }

    /// Returns the body that one node has at an absolute path, such as `/metrics`. There is no retry.
    pub(crate) async fn get_text_at(&self, address: &Address, path: &str) -> Result<String, Error> {
        body_of(address, exchange(&self.security, address, &Method::GET, path, None, self.limit).await?)
    }

    /// What the cluster lacks, if a node tells within a few seconds.
    pub(crate) async fn problems(&self) -> Option<Vec<String>> {
        let quick = self.with(DIAGNOSIS_LIMIT, Retry::Never);
        let body = quick.send(&Method::GET, "/cluster", None).await.ok()?;
        let health = serde_json::from_str::<Cluster>(&body).ok()?.health;
        let worst = health.problems.into_iter().filter(|problem| problem.status == health.status);
        let worst = worst.filter(|problem| problem.status != HealthStatus::Healthy);
        Some(worst.map(|problem| problem.message).take(PROBLEMS_MAX).collect())
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<String>) -> Result<T, Error> {
        let mut error = match self.send(&method, path, body.as_deref()).await {
            Ok(text) => return parse(path, &text),
            Err(error) => error,
        };
        if is_outage(&error) && self.retry != Retry::Never {
            for problem in self.problems().await.unwrap_or_default() {
                if !error.message.contains(&problem) {
                    error.message = format!("{}; {problem}", error.message);
                }
            }
        }
        Err(error)
    }

    async fn send(&self, method: &Method, path: &str, body: Option<&str>) -> Result<String, Error> {
        let end = Instant::now() + self.limit;
        let path = format!("{PREFIX}{path}");
        let left = || end.saturating_duration_since(Instant::now());
        let is_repeatable = method == Method::GET || self.retry == Retry::Always;
        loop {
            let nodes = self.nodes.lock().clone();
            let mut rejection = None;
            let mut unreachable = Vec::new();
            for address in &nodes {
                match exchange(&self.security, address, method, &path, body, left()).await {
                    Ok(response) => match body_of(address, response) {
                        Err(error) if self.is_retried(&error) => rejection = Some(error),
                        result => return result,
                    },
                    Err(error @ (HttpError::Tls { .. } | HttpError::Cleartext(_) | HttpError::Token(_))) => {
                        return Err(error.into());
                    }
                    Err(error) => {
                        self.nodes.lock().sort_by_key(|node| node == address);
                        if matches!(error, HttpError::NoResponse { .. }) && !is_repeatable {
                            let message = format!("{error}; the change may or may not have been made");
                            return Err(Error { code: ErrorCode::TimedOut, message });
                        }
                        unreachable.push(error.to_string());
                    }
                }
                if left() < ATTEMPT_MIN {
                    break;
                }
            }
            let may_recover = rejection.is_some() || self.retry == Retry::Always;
            if !may_recover || left() < BACKOFF + ATTEMPT_MIN {
                return Err(rejection.unwrap_or_else(|| match nodes.len() - unreachable.len() {
                    0 => no_node(&unreachable),
                    _ => Error {
                        code: ErrorCode::Unavailable,
                        message: format!(
                            "{}; the time limit ended before another node was tried",
                            unreachable.join("; ")
                        ),
                    },
                }));
            }
            tokio::time::sleep(BACKOFF).await;
        }
    }

    fn is_retried(&self, error: &Error) -> bool {
        match self.retry {
            Retry::Never => false,
            Retry::Unavailable => matches!(error.code, ErrorCode::NotReady | ErrorCode::Unavailable),
            Retry::Always => is_outage(error),
        }
    }
}

/// Whether the cause is in the cluster or the network, and not in the request or its credentials.
pub(crate) fn is_outage(error: &Error) -> bool {
    matches!(error.code, ErrorCode::NotReady | ErrorCode::Unavailable | ErrorCode::TimedOut)
}

pub(super) fn no_node(reasons: &[String]) -> Error {
    Error { code: ErrorCode::Unavailable, message: format!("no node responds: {}", reasons.join("; ")) }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Self {
        let code = match error {
            HttpError::Connect { .. } => ErrorCode::Unavailable,
            HttpError::Tls { .. } | HttpError::Token(_) => ErrorCode::Unauthenticated,
            HttpError::Cleartext(_) => ErrorCode::InvalidRequest,
            HttpError::NoResponse { .. } => ErrorCode::TimedOut,
        };
        Self { code, message: error.to_string() }
    }
}

fn body_of(address: &Address, Response { status, body }: Response) -> Result<String, Error> {
    if (200..300).contains(&status) {
        return Ok(body);
    }
    let mut error = serde_json::from_str(&body).unwrap_or_else(|_| {
        // A proxy, another program or another version has responded.
        let code = if matches!(status, 502..=504) { ErrorCode::TimedOut } else { ErrorCode::Internal };
        let start: String = body.trim().chars().take(200).collect();
        Error { code, message: format!("{address} responded with status {status}: {start:?}") }
    });
    if error.code == ErrorCode::Unauthenticated {
        error.message = format!("cannot log in to {address}: {}; check --username and its password", error.message);
    }
    Err(error)
}

pub(super) fn parse<T: DeserializeOwned>(path: &str, body: &str) -> Result<T, Error> {
    serde_json::from_str(if body.is_empty() { "null" } else { body }).map_err(|error| Error {
        code: ErrorCode::Internal,
        message: format!("invalid response to {path} ({error}): does the node run this command's Duolog version?"),
    })
}

fn json(body: &impl Serialize) -> Option<String> {
    Some(serde_json::to_string(body).expect("a request is plain data")).filter(|text| text != "null")
}

fn with_query(path: &str, query: &impl Serialize) -> String {
    let fields = serde_json::to_value(query).expect("a query is plain data");
    let given = fields.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let parameter = |(name, value): (&String, &Value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{name}={}", utf8_percent_encode(&text, NON_ALPHANUMERIC))
    };
    let parameters: Vec<String> = given.map(parameter).collect();
    if parameters.is_empty() { path.to_owned() } else { format!("{path}?{}", parameters.join("&")) }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    const OK: &str = "HTTP/1.1 200 OK\r\n\r\n7";
    const UNAVAILABLE: &str = "HTTP/1.1 503 x\r\n\r\n{\"code\":\"unavailable\",\"message\":\"no leader\"}";
    /// The node closes the connection after the request.
    const LOST: &str = "";

    /// Sends a POST to nodes that each have a series of responses, and then refuse connections.
    fn post(retry: Retry, nodes: &[&'static [&'static str]]) -> Result<u8, ErrorCode> {
        let serve = |responses: &&'static [&'static str]| {
            let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
            let responses = *responses;
            let address = listener.local_addr().unwrap().to_string().parse().unwrap();
            std::thread::spawn(move || {
                for response in responses {
                    let (mut stream, _) = listener.accept().unwrap();
                    assert_ne!(stream.read(&mut [0; 1024]).unwrap(), 0);
                    stream.write_all(response.as_bytes()).unwrap();
                }
            });
            address
        };
        let limit = Duration::from_secs(60);
        let api = Api::new(nodes.iter().map(serve).collect(), Security::default(), limit).with(limit, retry);
        crate::terminal::run::block_on(async { Ok(api.post("/x", &()).await.map_err(|error| error.code)) }).unwrap()
    }

    #[test]
    fn change_with_unknown_outcome_is_repeated_only_if_idempotent() {
        assert_eq!(post(Retry::Unavailable, &[&[UNAVAILABLE, OK]]), Ok(7));
        assert_eq!(post(Retry::Never, &[&[UNAVAILABLE, OK]]), Err(ErrorCode::Unavailable));
        assert_eq!(post(Retry::Unavailable, &[&[LOST], &[OK]]), Err(ErrorCode::TimedOut));
        assert_eq!(post(Retry::Always, &[&[LOST, LOST, OK]]), Ok(7));
    }

    #[test]
    fn nodes_that_were_not_tried_are_not_called_silent() {
        let silent = [(); 2].map(|()| TcpListener::bind(("127.0.0.1", 0)).unwrap());
        let message = |count: usize| {
            let nodes = silent[..count].iter().map(|node| node.local_addr().unwrap().to_string().parse().unwrap());
            let limit = Duration::from_millis(50);
            let api = Api::new(nodes.collect(), Security::default(), limit).with(limit, Retry::Never);
            crate::terminal::run::block_on(async { Ok(api.get::<()>("/x").await.unwrap_err().message) }).unwrap()
        };
        assert!(message(1).starts_with("no node responds"));
        assert!(message(2).ends_with("the time limit ended before another node was tried"));
    }

    #[test]
    fn query_is_encoded_without_null_fields() {
        let query = serde_json::json!({"key": "a&b c", "id": null});
        assert_eq!(with_query("/x", &query), "/x?key=a%26b%20c");
    }
}
