//! `duolog ready`: a health check for containers, which have no HTTP client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use duolog_cli::{Exit, Out};
use duolog_security::tls::{ClientFiles, Connector};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::config::{Loaded, NodeConfig};

const TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;
/// With HTTP/1.0, the node closes the connection after the body.
const REQUEST: &[u8] = b"GET /health HTTP/1.0\r\n\r\n";

#[derive(Args)]
#[command(after_help = "Examples:
  duolog ready --config /etc/duolog/node.toml
  duolog ready                                   # in a container, with the node's environment

Requests /health from listen.http, with TLS if [tls] is set. Exit code 0: the node serves clients. 1: it does not.")]
pub struct ReadyCommand {
    /// Path of the node's config file. Without it, the environment sets every key.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl ReadyCommand {
    pub fn run(self) -> anyhow::Result<Exit> {
        let config = Loaded::read(self.config.as_deref())?.config;
        let address = local(config.listen.http);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let response = runtime
            .block_on(async { tokio::time::timeout(TIMEOUT, request(&config, address)).await })
            .with_context(|| format!("{address} (listen.http) did not respond within {} s", TIMEOUT.as_secs()))??;
        check(&response)?;
        let mut out = Out::default();
        out.line("ready")?;
        Ok(Exit::Success)
    }
}

/// The address at which this machine reaches a listener.
fn local(mut address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address
}

async fn request(config: &NodeConfig, address: SocketAddr) -> anyhow::Result<String> {
    let stream = TcpStream::connect(address).await;
    let stream = stream.with_context(|| format!("cannot connect to {address} (listen.http); is the node running?"))?;
    let response = match config.tls.files() {
        None => exchange(stream).await,
        Some(files) => {
            let connector =
                Connector::for_client(&ClientFiles { ca: Some(files.ca), ..ClientFiles::default() }, false)?;
            // Every node certificate is valid for the node name, but not for a loopback address.
            let stream = connector.connect(&files.node_name, stream).await;
            exchange(stream.with_context(|| format!("the TLS handshake with {address} failed"))?).await
        }
    };
    response.with_context(|| format!("no response from {address}"))
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<String> {
    stream.write_all(REQUEST).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    let result = stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await;
    match result {
        Err(error) if response.is_empty() => Err(error),
        // A server may close the connection without ending the TLS session.
        _ => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}

/// Fails with the node's reasons unless the status is 200.
fn check(response: &str) -> anyhow::Result<()> {
    let parts = response.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("HTTP/1."));
    let (head, body) = parts.context("the response is not HTTP; does the running node use this config?")?;
    match head.split_whitespace().nth(1).unwrap_or_default() {
        "200" => Ok(()),
        status => bail!("{} (status {status})", body.trim().replace('\n', "; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_200_is_ready() {
        check("HTTP/1.0 200 OK\r\ncontent-length: 6\r\n\r\nready\n").unwrap();
        let error = check("HTTP/1.0 503 Service Unavailable\r\ncontent-length: 200\r\n\r\na\nb\n").unwrap_err();
        assert_eq!(error.to_string(), "a; b (status 503)");
        for other in ["", "HTTP/1.0 200 OK\r\n", "RTSP/1.0 200 OK\r\n\r\n"] {
            assert!(check(other).unwrap_err().to_string().contains("not HTTP"), "{other:?}");
        }
    }

    #[test]
    fn wildcard_address_is_reached_on_loopback() {
        for (listen, expected) in [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("192.0.2.1:1", "192.0.2.1:1")]
        {
            assert_eq!(local(listen.parse().unwrap()).to_string(), expected);
        }
    }
}
