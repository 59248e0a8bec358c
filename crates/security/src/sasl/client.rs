//! The client side of all mechanisms, for the command line, links and tests.

use std::ops::RangeInclusive;

use base64::prelude::*;
use duolog_types::{ScramMechanism, ScramVerifier};
use subtle::ConstantTimeEq;

use super::{Mechanism, NO_BINDING, attributes, escape, nonce};
use crate::scram;

/// Fewer iterations would help a false server to guess the password. More would keep the client busy.
const ITERATIONS: RangeInclusive<u32> = *ScramVerifier::ITERATIONS.start()..=1_000_000;

/// Why an exchange cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("SASL: {0}")]
pub struct ClientError(&'static str);

/// One login of a client.
pub struct ClientExchange {
    user: String,
    password: String,
    state: State,
}

enum State {
    Start(Option<ScramMechanism>),
    PlainSent,
    Token(String),
    TokenSent,
    FirstSent { mechanism: ScramMechanism, nonce: String, first: String },
    ProofSent { signature: Vec<u8> },
    Ended,
}

impl ClientExchange {
    /// Prepares a login.
    ///
    /// # Errors
    /// The mechanism needs a token, or the user name or password is empty or contains NUL.
    pub fn new(mechanism: Mechanism, user: &str, password: &str) -> Result<Self, ClientError> {
        if mechanism == Mechanism::OAuthBearer {
            return Err(ClientError("OAUTHBEARER needs a token, not a password"));
        }
        if [user, password].iter().any(|text| text.is_empty() || text.contains('\0')) {
            return Err(ClientError("expected a user name and a password, without NUL characters"));
        }
        Ok(Self { user: user.to_owned(), password: password.to_owned(), state: State::Start(mechanism.scram()) })
    }

    /// Prepares a login with OAUTHBEARER (RFC 7628).
    #[must_use]
    pub fn with_token(token: String) -> Self {
        Self { user: String::new(), password: String::new(), state: State::Token(token) }
    }

    /// Takes the server's last message, or `None` at the start. Returns the next message, or `None` when the login is
    /// complete. One step of SCRAM blocks for milliseconds.
    ///
    /// # Errors
    /// The server's message is malformed or does not prove that the server knows the user's verifier.
    pub fn step(&mut self, challenge: Option<&[u8]>) -> Result<Option<Vec<u8>>, ClientError> {
        const MALFORMED: ClientError = ClientError("the server's SCRAM message is malformed");
        let challenge = challenge.map(std::str::from_utf8).transpose().map_err(|_| MALFORMED)?;
        let (state, message) = match (std::mem::replace(&mut self.state, State::Ended), challenge) {
            (State::Start(None), _) => (State::PlainSent, format!("\0{}\0{}", self.user, self.password)),
            (State::Token(token), _) => (State::TokenSent, format!("n,,\x01auth=Bearer {token}\x01\x01")),
            (State::PlainSent, _) | (State::TokenSent, Some("")) => return Ok(None),
            // The server reports its rejection after this message.
            (State::TokenSent, Some(_)) => (State::Ended, "\x01".to_owned()),
            (State::Start(Some(mechanism)), _) => {
                let nonce = nonce();
                let first = format!("n={},r={nonce}", escape(&self.user));
                let message = format!("n,,{first}");
                (State::FirstSent { mechanism, nonce, first }, message)
            }
            (State::FirstSent { mechanism, nonce, first }, Some(challenge)) => {
                let [both, salt, iterations] = attributes(challenge, ["r=", "s=", "i="]).ok_or(MALFORMED)?;
                let salt = BASE64_STANDARD.decode(salt).map_err(|_| MALFORMED)?;
                let iterations = iterations.parse().ok().filter(|iterations| ITERATIONS.contains(iterations));
                let iterations = iterations.ok_or(ClientError("the server requests too few or too many iterations"))?;
                if !both.starts_with(&nonce) {
                    return Err(ClientError("the server's nonce belongs to another login"));
                }
                let salted = scram::salted_password(mechanism, &self.password, &salt, iterations);
                let last = format!("c={NO_BINDING},r={both}");
                let messages = format!("{first},{challenge},{last}");
                let server_key = scram::verifier(mechanism, &salted, &salt, iterations).server_key;
                let proof = BASE64_STANDARD.encode(scram::proof(mechanism, &salted, &messages));
                let signature = scram::sign(mechanism, &server_key, &messages);
                (State::ProofSent { signature }, format!("{last},p={proof}"))
            }
            (State::ProofSent { signature }, Some(challenge)) => {
                let [found] = attributes(challenge, ["v="]).ok_or(MALFORMED)?;
                let is_valid = BASE64_STANDARD.decode(found).is_ok_and(|found| found.ct_eq(&signature).into());
                return if is_valid { Ok(None) } else { Err(ClientError("the server's signature is wrong")) };
            }
            _ => return Err(ClientError("the exchange has ended, or the server's message is missing")),
        };
        self.state = state;
        Ok(Some(message.into_bytes()))
    }
}
