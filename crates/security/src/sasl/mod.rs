//! SASL exchanges: PLAIN (RFC 4616), SCRAM (RFC 5802) without channel binding, and OAUTHBEARER (RFC 7628).

mod client;
mod server;
#[cfg(test)]
mod tests;

use base64::prelude::*;

pub use crate::mechanism::Mechanism;
pub use client::{ClientError, ClientExchange};
pub use server::{ServerExchange, Step};

/// `n,,` in base64: no channel binding and no authorization identity.
const NO_BINDING: &str = "biws";

fn nonce() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(crate::random::<24>())
}

/// The values of the leading attributes of a SCRAM message. Extensions may follow them.
fn attributes<'a, const N: usize>(message: &'a str, prefixes: [&str; N]) -> Option<[&'a str; N]> {
    let values: Option<Vec<_>> =
        message.split(',').zip(prefixes).map(|(part, prefix)| part.strip_prefix(prefix)).collect();
    values?.try_into().ok()
}

fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape(name: &str) -> String {
    name.replace("=2C", ",").replace("=3D", "=")
}
