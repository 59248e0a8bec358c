//! The layer below TLS on every port: connecting, and making room for a new connection.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Time limit of a connection attempt to one IP address.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Resolves the host, and connects to the first of its addresses that responds. No address is cached.
///
/// # Errors
/// The name cannot be resolved, or no address responds.
pub async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut failure = io::Error::other("the host name has no address");
    for address in lookup_host((host.trim_matches(['[', ']']), port)).await? {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Chooses the connection that makes room for a new one: the oldest of the address that has the most. A flood thus
/// replaces only its own connections. Keys ascend from the oldest connection to the newest.
pub fn oldest_of_busiest<K: Ord + Copy>(connections: impl Iterator<Item = (K, IpAddr)>) -> Option<K> {
    let mut by_address = HashMap::new();
    for (key, address) in connections {
        by_address.entry(address).or_insert((0_usize, Reverse(key))).0 += 1;
    }
    by_address.into_values().max().map(|(_, Reverse(key))| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_replaces_only_its_own_connections() {
        let (node, stranger) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 9]));
        assert_eq!(oldest_of_busiest([node, stranger, node, stranger, stranger].into_iter().enumerate()), Some(1));
        assert_eq!(oldest_of_busiest([stranger, node].into_iter().enumerate()), Some(0));
    }
}
