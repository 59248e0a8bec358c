//! The types of user lookups and changes.

use std::collections::BTreeMap;

use duolog_types::{ScramMechanism, ScramVerifier, Secret, User, UserStatus};

use crate::error::BrokerError;

/// What verifies a user's RocketMQ signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The decrypted signing secret.
    pub secret: Secret,
    /// Whether the user may authenticate.
    pub status: UserStatus,
}

/// Changes to a user's SCRAM verifiers, by mechanism. `None` deletes one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VerifierChanges(pub BTreeMap<ScramMechanism, Option<ScramVerifier>>);

impl VerifierChanges {
    /// Applies the changes to the user `name`, or to a new one.
    ///
    /// # Errors
    /// `NoVerifier`.
    pub fn applied_to(&self, name: &str, user: Option<User>) -> Result<User, UserError> {
        let mut user = user.unwrap_or_default();
        for (mechanism, verifier) in &self.0 {
            if let Some(verifier) = verifier {
                user.scram.insert(*mechanism, verifier.clone());
            } else if user.scram.remove(mechanism).is_none() {
                return Err(UserError::NoVerifier(name.to_owned(), *mechanism));
            }
        }
        Ok(user)
    }
}

/// Why a user was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// There is no such user.
    #[error("user {0:?} does not exist")]
    Unknown(String),
    /// The user already exists.
    #[error("user {0:?} already exists")]
    Exists(String),
    /// The verifier to delete does not exist.
    #[error("user {0:?} has no credential for {mechanism}", mechanism = .1.name())]
    NoVerifier(String, ScramMechanism),
    /// An invalid name or credential.
    #[error("{0}")]
    Invalid(String),
    /// The catalog is unavailable.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}
