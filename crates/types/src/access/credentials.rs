//! The stored forms of a user's credentials. Neither reveals a password or a signing secret.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::user::AccessError;

/// The hash function of a SCRAM verifier. The variant order is stored and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// All values.
    pub const EVERY: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The code in the Kafka protocol.
    #[must_use]
    pub fn number(self) -> i8 {
        self as i8
    }

    /// The inverse of `number`; `None` when there is no such value.
    #[must_use]
    pub fn from_number(number: i8) -> Option<Self> {
        Self::EVERY.into_iter().find(|value| value.number() == number)
    }

    /// The SASL name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }
}

/// The verifier that a server stores for a password (RFC 5802). `Debug` shows only the iterations.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramVerifier {
    /// Iterations of PBKDF2.
    pub iterations: u32,
    /// The salt.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's last message.
    pub server_key: Vec<u8>,
}

impl ScramVerifier {
    /// The iterations that Kafka accepts.
    pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;
    /// The accepted lengths of a salt.
    pub const SALT_BYTES: RangeInclusive<usize> = 1..=256;

    /// Validates the parameters.
    ///
    /// # Errors
    /// `Iterations`, `Salt`.
    pub fn check(&self) -> Result<(), AccessError> {
        if !Self::ITERATIONS.contains(&self.iterations) {
            return Err(AccessError::Iterations(self.iterations));
        }
        if Self::SALT_BYTES.contains(&self.salt.len()) { Ok(()) } else { Err(AccessError::Salt(self.salt.len())) }
    }
}

impl fmt::Debug for ScramVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramVerifier").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// A signing secret, encrypted with the key of `auth.secrets_key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedSecret(pub Vec<u8>);
