//! SASL exchanges: PLAIN (RFC 4616), SCRAM (RFC 5802) without channel binding, and OAUTHBEARER (RFC 7628).

mod client;
mod server;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use base64::prelude::*;
use duolog_types::ScramMechanism;

pub use client::{ClientError, ClientExchange};
pub use server::{ServerExchange, Step};

/// `n,,` in base64: no channel binding and no authorization identity.
const NO_BINDING: &str = "biws";

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// The password itself.
    Plain,
    /// A proof of the password, with SHA-256.
    ScramSha256,
    /// A proof of the password, with SHA-512.
    ScramSha512,
    /// A JSON Web Token.
    OAuthBearer,
}

impl Mechanism {
    /// The mechanisms that use a password.
    pub const FOR_PASSWORDS: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];

    /// The SASL name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => ScramMechanism::Sha256.name(),
            Self::ScramSha512 => ScramMechanism::Sha512.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    fn scram(self) -> Option<ScramMechanism> {
        match self {
            Self::ScramSha256 => Some(ScramMechanism::Sha256),
            Self::ScramSha512 => Some(ScramMechanism::Sha512),
            Self::Plain | Self::OAuthBearer => None,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Mechanism {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut every = Self::FOR_PASSWORDS.into_iter().chain([Self::OAuthBearer]);
        let found = every.find(|mechanism| mechanism.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            format!("SASL mechanism {text:?}: expected PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")
        })
    }
}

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
