//! Requests to a local node's HTTP port.

use std::time::Duration;

use anyhow::{Result, ensure};

const HEALTH_LIMIT: Duration = Duration::from_millis(500);

/// Returns whether `GET /health` returns 200.
pub fn is_healthy(port: u16) -> bool {
    get(port, "/health", HEALTH_LIMIT).is_ok()
}

/// Returns the body of the response. Fails unless its status is 200.
pub fn get(port: u16, path: &str, limit: Duration) -> Result<String> {
    let config = ureq::Agent::config_builder().proxy(None).max_redirects(0).timeout_global(Some(limit)).build();
    let mut response = config.new_agent().get(format!("http://127.0.0.1:{port}{path}")).call()?;
    ensure!(response.status().as_u16() == 200, "GET {path} returned {}", response.status());
    Ok(response.body_mut().read_to_string()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn only_200_is_healthy() {
        for (response, healthy) in [("HTTP/1.1 200 OK\r\n\r\n", true), ("HTTP/1.1 503 no\r\n\r\n", false), ("?", false)]
        {
            let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
            let port = listener.local_addr().expect("bound").port();
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().expect("the client connects");
                let _ = stream.read(&mut [0; 1024]);
                let _ = stream.write_all(response.as_bytes());
            });
            assert_eq!(is_healthy(port), healthy, "{response}");
            server.join().expect("the server ends");
        }
    }
}
