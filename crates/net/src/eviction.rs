//! The choice of a connection to close at a connection limit.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;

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
        let node = IpAddr::from([10, 0, 0, 1]);
        let stranger = IpAddr::from([10, 0, 0, 9]);
        assert_eq!(oldest_of_busiest([node, stranger, node, stranger, stranger].into_iter().enumerate()), Some(1));
        assert_eq!(oldest_of_busiest([stranger, node].into_iter().enumerate()), Some(0));
    }
}
