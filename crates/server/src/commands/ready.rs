//! `duolog ready`: a health check for containers, which have no HTTP client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use duolog_cli::{Exit, OutputArgs, check_ready};
use serde_json::json;

use crate::config::Loaded;

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args)]
#[command(after_help = "Examples:
  duolog ready --config /etc/duolog/node.toml
  duolog ready                                   # in a container, with the node's environment

Requests /health from listen.http, with TLS if [tls] is set. Exit code 0: the node serves clients. 1: it does not.")]
pub struct ReadyCommand {
    /// Path of the node's config file. Without it, the environment sets every key, or overrides those of `start --dev`.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

impl ReadyCommand {
    pub fn run(self) -> anyhow::Result<Exit> {
        let config = match Loaded::read(self.config.as_deref()) {
            // The image has one health check for `start` and `start --dev`.
            Err(error) if self.config.is_none() => Loaded::dev().map_err(|_| error)?.config,
            loaded => loaded?.config,
        };
        // Every node certificate is valid for the node name, but not for a loopback address.
        let tls = config.tls.files().map(|files| (files.ca, files.node_name));
        check_ready(local(config.listen.http), tls, TIMEOUT).context("the node at listen.http is not ready")?;
        self.output.print(&json!({"ready": true}), "ready")?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_is_reached_on_loopback() {
        for (listen, expected) in [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("192.0.2.1:1", "192.0.2.1:1")]
        {
            assert_eq!(local(listen.parse().unwrap()).to_string(), expected);
        }
    }
}
