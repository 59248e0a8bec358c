//! Fuzz target for what a node decodes before a client is authenticated. The first byte selects the decoder.
//!
//! No decoder may panic or hang. No input may log in, because no input can know the password or sign a token.

use std::sync::LazyLock;

use duolog_frontend::proxy_protocol;
use duolog_kafka_wire::frame;
use duolog_security::login::{Authenticator, TokenOptions};
use duolog_security::sasl::{Mechanism, ServerExchange, Step};
use duolog_types::{ScramMechanism, ScramVerifier, User};
use kafka_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use tokio::runtime::{Builder, Runtime};

use crate::seeds::Seed;

/// Frames on a listener that requires SASL.
const LISTENER: u8 = 0;
const PROXY_HEADER: u8 = 1;
/// An HTTP `Authorization` header, with a password or a JWT.
const AUTHORIZATION: u8 = 2;
/// This value and the next three: the messages of a mechanism, separated by line feeds.
const EXCHANGE: u8 = 3;
const MECHANISMS: [Mechanism; 4] =
    [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512, Mechanism::OAuthBearer];

/// A JWT for the RSA key of `jwks.json`, with a wrong signature.
const TOKEN: &str = "eyJhbGciOiJSUzI1NiIsInR5cCI6IkpXVCIsImtpZCI6InIifQ.\
                     eyJpc3MiOiJpZHAiLCJhdWQiOiJkdW9sb2ciLCJzdWIiOiJjYXJsIiwiZXhwIjo5OTk5OTk5OTk5fQ.c2lnbmF0dXJl";

/// Its time is paused, because a token with an unknown key id waits for the next load of the keys.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime"));
static AUTHENTICATOR: LazyLock<Authenticator> = LazyLock::new(|| {
    let jwks = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/jwks.json").parse().expect("an absolute path");
    let tokens = TokenOptions {
        jwks,
        issuer: "idp".into(),
        audience: "duolog".into(),
        principal_claim: "sub".into(),
        groups_claim: Some("groups".into()),
    };
    Authenticator::new(MECHANISMS.into(), Some(tokens), None)
});

/// Every user exists, and has verifiers that are cheap to check.
fn users(_: &str) -> Result<Option<User>, String> {
    let verifier = ScramVerifier { iterations: 1, salt: vec![1], stored_key: vec![2; 32], server_key: vec![3; 32] };
    Ok(Some(User {
        scram: ScramMechanism::EVERY.map(|mechanism| (mechanism, verifier.clone())).into(),
        ..User::default()
    }))
}

/// Decodes an input.
///
/// # Panics
/// If a decoder panics, or the input logs in.
pub fn run(input: &[u8]) {
    let Some((selector, mut input)) = input.split_first() else { return };
    match selector % (EXCHANGE + 4) {
        LISTENER => crate::frame::run_on(input, true),
        PROXY_HEADER => drop(RUNTIME.block_on(proxy_protocol::read_header(&mut input))),
        AUTHORIZATION => assert!(RUNTIME.block_on(AUTHENTICATOR.check_header(input, &users)).is_err()),
        other => RUNTIME.block_on(exchange(MECHANISMS[usize::from(other - EXCHANGE)], input)),
    }
}

async fn exchange(mechanism: Mechanism, input: &[u8]) {
    let mut exchange = ServerExchange::new(mechanism);
    let mut nonce = String::new();
    for message in input.split(|byte| *byte == b'\n') {
        // `$` stands for the server's random nonce, so that an input can reach the check of the proof.
        let message = message.split(|byte| *byte == b'$').collect::<Vec<_>>().join(nonce.as_bytes());
        match exchange.step(&message, &AUTHENTICATOR, &users).await {
            Ok(Step::Challenge(challenge, rest)) => {
                nonce = String::from_utf8_lossy(&challenge).split(',').next().unwrap_or_default().to_owned();
                exchange = rest;
            }
            Ok(Step::Done(_, login)) => panic!("logged in as {}", login.user),
            Ok(Step::Rejection(..)) | Err(_) => return,
        }
    }
}

/// Inputs of the target.
#[must_use]
pub fn seeds() -> Vec<Seed> {
    let mut seeds = vec![
        (PROXY_HEADER, b"PROXY TCP4 10.0.0.1 10.0.0.2 1000 9092\r\n".to_vec()),
        (PROXY_HEADER, b"PROXY TCP6 ::1 ::2 1000 9092\r\n".to_vec()),
        (PROXY_HEADER, b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x01\x0a\0\0\x02\x03\xe8\x23\x84".to_vec()),
        (AUTHORIZATION, b"Basic YW5uOnBhc3N3b3Jk".to_vec()),
        (AUTHORIZATION, format!("Bearer {TOKEN}").into_bytes()),
    ];
    let scram = format!("n,a=ann,n=ann,r=abc,x=y\nc=biws,$,p={}=", "A".repeat(43));
    let bearer = format!("n,,\x01auth=Bearer {TOKEN}\x01\x01\n\x01");
    for ((selector, mechanism), messages) in
        (EXCHANGE..).zip(MECHANISMS).zip(["\0ann\0password", &scram, &scram, &bearer])
    {
        seeds.push((selector, messages.into()));
        for version in [0, 1] {
            let mut frames = frame(3, 1, &ApiVersionsRequest::default()).to_vec();
            frames.extend(frame(version, 2, &SaslHandshakeRequest::default().with_mechanism(mechanism.name().into())));
            for message in messages.lines().map(str::to_owned) {
                match version {
                    0 => frames.extend([&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat()),
                    _ => {
                        frames.extend(frame(2, 3, &SaslAuthenticateRequest::default().with_auth_bytes(message.into())))
                    }
                }
            }
            seeds.push((LISTENER, frames));
        }
    }
    let seed = |(index, (selector, input)): (usize, (u8, Vec<u8>))| {
        (format!("{selector}-{index}"), [vec![selector], input].concat())
    };
    seeds.into_iter().enumerate().map(seed).collect()
}
