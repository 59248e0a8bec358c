//! The host of an ACL: `*`, an IP address, or a range in CIDR notation (KIP-1276).

use std::net::IpAddr;

use ipnet::IpNet;

/// The client addresses that an ACL applies to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Hosts {
    Any,
    /// A range holds addresses of one family, so `::/0` holds no IPv4 address.
    Range(IpNet),
}

impl Hosts {
    /// Bits after the prefix are ignored. An error says what was expected.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "an IP address, a range such as 10.0.0.0/8 or fd00::/64, or *";
        if text == "*" {
            return Ok(Self::Any);
        }
        // This parser rejects leading zeros, which some tools read as octal.
        let parse_address = |text: &str| text.parse::<IpAddr>().map_err(|_| EXPECTED);
        let Some((address, _)) = text.split_once('/') else {
            return Ok(Self::Range(parse_address(text)?.to_canonical().into()));
        };
        let address = parse_address(address)?;
        if address != address.to_canonical() {
            return Err("an IPv4 range such as 10.0.0.0/8, because an IPv4-mapped client counts as an IPv4 client");
        }
        text.parse().map(Self::Range).map_err(|_| EXPECTED)
    }

    /// Whether the host of a session is among them.
    pub(super) fn contains(self, host: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Range(range) => host.parse::<IpAddr>().is_ok_and(|address| range.contains(&address.to_canonical())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENTS: [&str; 6] = ["127.1.2.0", "127.1.2.255", "127.1.3.0", "::1", "fd00::5", "fd00:0:0:1::5"];

    /// `expected` has an `x` for each client that matches, and is `None` for a rejected host.
    #[track_caller]
    fn check(hosts: &[&str], expected: Option<&str>) {
        let marks = |hosts: Hosts| CLIENTS.map(|client| if hosts.contains(client) { "x" } else { "-" }).concat();
        for host in hosts {
            assert_eq!(Hosts::parse(host).ok().map(marks).as_deref(), expected, "{host:?}");
        }
    }

    /// These are the responses of Kafka 4.4.0 to clients at those addresses.
    #[test]
    fn hosts_match_as_in_kafka() {
        check(&["*"], Some("xxxxxx"));
        check(&["127.1.2.0", "127.1.2.0/31", "127.1.2.0/32"], Some("x-----"));
        check(&["127.1.2.0/24", "127.1.2.9/24"], Some("xx----"));
        check(&["127.1.2.0/23", "0.0.0.0/0", "127.1.2.0/0", "127.1.2.0/08"], Some("xxx---"));
        check(&["::/0"], Some("---xxx"));
        check(&["0:0:0:0:0:0:0:1", "::1/128", "::/64"], Some("---x--"));
        check(&["fd00::/64", "fd00::9/64", "fd00::/064"], Some("----x-"));
        check(&["FD00:0:0:0:0:0:0:0/8", "fd00::/63"], Some("----xx"));
        check(&["0.0.0.0", "fd00::/127"], Some("------"));
        check(&["::ffff:127.1.2.0/120", "::ffff:127.1.2.0/24", "::ffff:0:0/96"], None);
        check(&["127.1.2.0/33", "::/129", "127.1.2.0/", "127.1.2.0/-1", "127.1.2.0/+24", "127.1.2.0/024"], None);
        check(&["", "/24", "127.1/16", "127.1.2.0/255.255.255.0", "127.1.2.0/24/24", "localhost/8", "*/8"], None);
        check(&[" 127.1.2.0/24", "127.1.2.0/24 "], None);
    }

    #[test]
    fn hosts_that_match_nobody_in_kafka_are_enforced_or_rejected() {
        check(&["::1"], Some("---x--"));
        check(&["::ffff:127.1.2.0"], Some("x-----"));
        check(&["localhost", "127.1.2.*", "127.1.2.0-127.1.2.9", "127.1.2.0,127.1.3.0"], None);
        check(&["[::1]", "::1%1", "127.001.002.000"], None);
    }

    #[test]
    fn nonstandard_ranges_that_kafka_accepts_are_rejected() {
        check(&["127.001.002.000/24", "fd00::/+64", "[fd00::]/64", "fd00::%1/64"], None);
    }
}
