//! The server side of all mechanisms. A client may act only as itself: an authorization identity must be its own name.

use base64::prelude::*;
use duolog_types::ScramMechanism;

use super::{Mechanism, NO_BINDING, attributes, nonce, unescape};
use crate::login::{Authenticator, Login, LoginError, Users, password_login, text_of};
use crate::scram;

/// The challenge that reports a rejected token.
const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

/// The longest SCRAM message. The server keeps several copies of the first one.
const SCRAM_BYTES_MAX: usize = 2 << 10;

/// One login at a server.
pub struct ServerExchange {
    mechanism: Mechanism,
    scram: Option<Box<ScramRound>>,
}

/// The first round of SCRAM.
struct ScramRound {
    name: String,
    /// The client's GS2 header in base64.
    binding: String,
    client_nonce: String,
    /// The nonces of the client and the server.
    nonce: String,
    /// The first messages of both sides.
    messages: String,
}

/// The outcome of a client's message.
pub enum Step {
    /// The server sends the challenge, and the exchange continues.
    Challenge(Vec<u8>, ServerExchange),
    /// The server sends the message, which may be empty. The client is authenticated.
    Done(Vec<u8>, Login),
    /// The server sends the challenge, and reports the failure after the client's next message.
    Rejection(Vec<u8>, LoginError),
}

impl ServerExchange {
    /// Starts an exchange.
    #[must_use]
    pub fn new(mechanism: Mechanism) -> Self {
        Self { mechanism, scram: None }
    }

    /// Processes the client's next message.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub async fn step(
        self,
        message: &[u8],
        authenticator: &Authenticator,
        users: Users<'_>,
    ) -> Result<Step, LoginError> {
        let message = text_of(message)?;
        match (self.mechanism.scram(), self.scram) {
            (Some(_), _) if message.len() > SCRAM_BYTES_MAX => {
                Err(LoginError::rejected(None, format!("expected a SCRAM message of at most {SCRAM_BYTES_MAX} bytes")))
            }
            (Some(mechanism), None) => {
                let (challenge, round) = scram_first(mechanism, message, authenticator, users)?;
                Ok(Step::Challenge(
                    challenge.into_bytes(),
                    Self { mechanism: self.mechanism, scram: Some(Box::new(round)) },
                ))
            }
            (Some(mechanism), Some(round)) => scram_final(mechanism, &round, message, authenticator, users),
            (None, _) if self.mechanism == Mechanism::Plain => plain(message, authenticator, users).await,
            (None, _) => bearer(message, authenticator, users).await,
        }
    }
}

fn malformed() -> LoginError {
    LoginError::rejected(None, "malformed SASL message")
}

fn check_identity(identity: &str, name: &str) -> Result<(), LoginError> {
    if identity.is_empty() || identity == name {
        return Ok(());
    }
    Err(LoginError::rejected(Some(name), "the authorization identity differs from the user name"))
}

/// Splits a message into the authorization identity of its GS2 header (RFC 5801) and the rest.
fn split_header(message: &str) -> Option<(String, &str)> {
    let (identity, rest) = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
    Some((if identity.is_empty() { String::new() } else { unescape(identity.strip_prefix("a=")?) }, rest))
}

async fn plain(message: &str, authenticator: &Authenticator, users: Users<'_>) -> Result<Step, LoginError> {
    let parts: Vec<&str> = message.splitn(4, '\0').collect();
    let [identity, name, password] = parts[..] else { return Err(malformed()) };
    check_identity(identity, name)?;
    Ok(Step::Done(Vec::new(), authenticator.check_password(name, password, users).await?))
}

/// Extensions (KIP-342) are ignored.
async fn bearer(message: &str, authenticator: &Authenticator, users: Users<'_>) -> Result<Step, LoginError> {
    let (identity, pairs) = split_header(message).ok_or_else(malformed)?;
    let credentials = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
    let (_, token) = credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer")).ok_or_else(malformed)?;
    match authenticator.check_token(token.trim(), users).await {
        Ok(login) => check_identity(&identity, &login.user).map(|()| Step::Done(Vec::new(), login)),
        Err(error @ LoginError::Rejected { .. }) => Ok(Step::Rejection(INVALID_TOKEN.to_vec(), error)),
        Err(error) => Err(error),
    }
}

/// Extensions are signed and otherwise ignored.
fn scram_first(
    mechanism: ScramMechanism,
    message: &str,
    authenticator: &Authenticator,
    users: Users<'_>,
) -> Result<(String, ScramRound), LoginError> {
    let (identity, first) = split_header(message).ok_or_else(malformed)?;
    let [name, client_nonce] = attributes(first, ["n=", "r="]).ok_or_else(malformed)?;
    let name = unescape(name);
    check_identity(&identity, &name)?;
    if first.split(',').any(|extension| extension == "tokenauth=true") {
        return Err(LoginError::rejected(Some(&name), "delegation tokens are not supported"));
    }
    let known = authenticator.verifier(&name, users(&name).map_err(LoginError::Unavailable)?.as_ref(), mechanism);
    let nonce = format!("{client_nonce}{}", nonce());
    let challenge = format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(&known.salt), known.iterations);
    let binding = BASE64_STANDARD.encode(&message[..message.len() - first.len()]);
    let messages = format!("{first},{challenge}");
    Ok((challenge, ScramRound { name, binding, client_nonce: client_nonce.to_owned(), nonce, messages }))
}

fn scram_final(
    mechanism: ScramMechanism,
    round: &ScramRound,
    message: &str,
    authenticator: &Authenticator,
    users: Users<'_>,
) -> Result<Step, LoginError> {
    let (last, proof) = message.rsplit_once(",p=").ok_or_else(malformed)?;
    let [binding, nonce] = attributes(last, ["c=", "r="]).ok_or_else(malformed)?;
    let proof = BASE64_STANDARD.decode(proof).map_err(|_| malformed())?;
    // librdkafka before 2.6.1 repeats its own nonce in front.
    let has_nonce = nonce == round.nonce || nonce.strip_prefix(&round.client_nonce) == Some(&round.nonce);
    // Kafka does not check the binding, so a client may send the constant one after any header.
    if !has_nonce || (binding != round.binding && binding != NO_BINDING) {
        return Err(LoginError::rejected(Some(&round.name), "the nonce or the GS2 header belongs to another login"));
    }
    let user = users(&round.name).map_err(LoginError::Unavailable)?;
    let known = authenticator.verifier(&round.name, user.as_ref(), mechanism);
    let messages = format!("{},{last}", round.messages);
    let login = password_login(&round.name, user.as_ref(), scram::is_proof(mechanism, &known, &messages, &proof))?;
    let signature = BASE64_STANDARD.encode(scram::sign(mechanism, &known.server_key, &messages));
    Ok(Step::Done(format!("v={signature}").into_bytes(), login))
}
