//! Addresses of nodes, as users write them.

use std::str::FromStr;

use anyhow::{Context, ensure};
use duolog_kafka_client::Address;

/// The port of a seed that has none.
const KAFKA_PORT: u16 = 9092;

/// The scheme of a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
}

/// An address from which a command discovers the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seed {
    pub(crate) address: Address,
    /// `None` for HOST:PORT, which may be an HTTP or a Kafka port.
    pub(crate) scheme: Option<Scheme>,
}

impl FromStr for Seed {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let url = [("http://", Scheme::Http, 80), ("https://", Scheme::Https, 443)]
            .into_iter()
            .find_map(|(prefix, scheme, port)| Some((text.strip_prefix(prefix)?.trim_end_matches('/'), scheme, port)));
        let address = match url {
            Some((rest, _, port)) if !rest.contains(':') || rest.ends_with(']') => format!("{rest}:{port}").parse(),
            Some((rest, ..)) => rest.parse(),
            // A number alone is a port without a host.
            None if (!text.contains(':') || text.ends_with(']')) && text.parse::<u16>().is_err() => {
                format!("{text}:{KAFKA_PORT}").parse()
            }
            None => text.parse(),
        };
        let address =
            address.ok().with_context(|| format!("{text:?}: expected HOST:PORT, or an http(s) URL without a path"))?;
        Ok(Self { address, scheme: url.map(|(_, scheme, _)| scheme) })
    }
}

/// Parses a list with commas.
pub(crate) fn seeds(text: &str) -> anyhow::Result<Vec<Seed>> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let seeds = parts.map(str::parse).collect::<Result<Vec<Seed>, _>>()?;
    ensure!(!seeds.is_empty(), "expected HOST:PORT[,HOST:PORT…]");
    Ok(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_addresses_or_urls() {
        let parsed = seeds("a:1, [::1]:2,http://b:3/,https://c,http://[::1],d,").unwrap();
        let addresses: Vec<String> = parsed.iter().map(|seed| seed.address.to_string()).collect();
        assert_eq!(addresses, ["a:1", "[::1]:2", "b:3", "c:443", "[::1]:80", "d:9092"]);
        assert_eq!(
            [parsed[0].scheme, parsed[2].scheme, parsed[3].scheme],
            [None, Some(Scheme::Http), Some(Scheme::Https)]
        );
        for wrong in
            ["", ",", "9092", "a:", ":1", "a:65536", "a:0", "ftp://a:1", "a b:1", "http://a:1/x", "http://u:p@a:1"]
        {
            let error = seeds(wrong).expect_err(wrong).to_string();
            assert!(error.contains("expected HOST:PORT"), "{wrong:?}: {error}");
        }
    }
}
