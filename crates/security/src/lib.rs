//! TLS, credentials and the audit log, for every port and for the command line. Libraries do all cryptography.
#![warn(missing_docs)]

pub mod audit;
pub mod login;
mod mechanism;
pub mod sasl;
pub mod scram;
pub mod secrets;
pub mod tls;
pub mod token_source;
pub mod web;

/// Random bytes from the operating system.
fn random<const N: usize>() -> [u8; N] {
    use ring::rand::{SecureRandom, SystemRandom};
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system has random numbers");
    bytes
}
