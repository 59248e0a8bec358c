//! Users, their names, and their credentials in plain text.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::credentials::{EncryptedSecret, ScramMechanism, ScramVerifier};
use super::session::Principal;
use crate::limits;

/// An invalid user name, credential or ACL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// The name is empty, too long, unprintable or reserved.
    #[error("user name {0:?}: expected 1 to {max} bytes without control characters, other than ANONYMOUS, (node) and *", max = limits::USER_NAME_BYTES_MAX)]
    Name(String),
    /// The name cannot be sent in a RocketMQ client's `authorization` header.
    #[error(
        "user name {0:?}: expected only ASCII letters, digits, '.', '_', '-' and '@' for a user with a signing secret"
    )]
    AccessKey(String),
    /// The password is empty, too long or unprintable. The error does not show it.
    #[error("password: expected 1 to {max} bytes without control characters", max = limits::PASSWORD_BYTES_MAX)]
    Password,
    /// A verifier has too few or too many iterations.
    #[error("{0} iterations: expected {min} to {max}", min = ScramVerifier::ITERATIONS.start(), max = ScramVerifier::ITERATIONS.end())]
    Iterations(u32),
    /// A verifier's salt is empty or too long.
    #[error("salt of {0} bytes: expected 1 to {max}", max = ScramVerifier::SALT_BYTES.end())]
    Salt(usize),
    /// The secret is too short, too long or unprintable. The error does not show it.
    #[error("secret: expected {min} to {max} printable ASCII characters without spaces", min = limits::SECRET_BYTES_MIN, max = limits::SECRET_BYTES_MAX)]
    Secret,
    /// An invalid principal, host or resource name in an ACL.
    #[error("{what} {found:?}: expected {expected}")]
    Acl {
        /// The field.
        what: &'static str,
        /// The value found.
        found: String,
        /// The accepted values.
        expected: &'static str,
    },
}

/// A RocketMQ signing secret in plain text. It is stored only as an [`EncryptedSecret`]. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Creates a secret.
    ///
    /// # Errors
    /// The text is too short, too long or not printable ASCII.
    pub fn new(text: impl Into<String>) -> Result<Self, AccessError> {
        let secret = Self(text.into());
        secret.check()?;
        Ok(secret)
    }

    /// Validates a secret that was not created by [`Secret::new`].
    ///
    /// # Errors
    /// As [`Secret::new`].
    pub fn check(&self) -> Result<(), AccessError> {
        let length = self.0.len();
        let is_good = (limits::SECRET_BYTES_MIN..=limits::SECRET_BYTES_MAX).contains(&length);
        if is_good && self.0.chars().all(|c| c.is_ascii_graphic()) { Ok(()) } else { Err(AccessError::Secret) }
    }

    /// The plain text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// A password in plain text. It is stored only as a [`ScramVerifier`]. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Password(String);

impl Password {
    /// Creates a password.
    ///
    /// # Errors
    /// The text is empty, too long or contains a control character.
    pub fn new(text: impl Into<String>) -> Result<Self, AccessError> {
        let password = Self(text.into());
        password.check()?;
        Ok(password)
    }

    /// Validates a password that was not created by [`Password::new`].
    ///
    /// # Errors
    /// As [`Password::new`].
    pub fn check(&self) -> Result<(), AccessError> {
        if is_line(&self.0, limits::PASSWORD_BYTES_MAX) { Ok(()) } else { Err(AccessError::Password) }
    }

    /// The plain text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

fn is_line(text: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control)
}

/// Whether ACLs apply to a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserType {
    /// ACLs apply; the default is to deny.
    #[default]
    Normal,
    /// Everything is allowed.
    Super,
}

/// Whether a user may authenticate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserStatus {
    /// The user may authenticate.
    #[default]
    Enabled,
    /// The user is rejected; its ACLs are kept.
    Disabled,
}

/// A user, without its name. A user without credentials can still log in with a certificate or a token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct User {
    /// The verifiers of its password.
    pub scram: BTreeMap<ScramMechanism, ScramVerifier>,
    /// The secret with which its RocketMQ clients sign requests.
    pub signing_secret: Option<EncryptedSecret>,
    /// Whether ACLs apply.
    pub user_type: UserType,
    /// Whether the user may authenticate.
    pub status: UserStatus,
}

impl User {
    /// Whether it is an enabled super user.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.user_type == UserType::Super && self.status == UserStatus::Enabled
    }

    /// Validates the user and its name.
    ///
    /// # Errors
    /// `Name`, `AccessKey`, `Iterations`, `Salt`.
    pub fn check(&self, name: &str) -> Result<(), AccessError> {
        if self.signing_secret.is_some() { check_access_key(name) } else { check_user_name(name) }?;
        self.scram.values().try_for_each(ScramVerifier::check)
    }
}

/// Rejects names that are unprintable or have another meaning in ACLs and the audit log.
///
/// # Errors
/// `Name`.
pub fn check_user_name(name: &str) -> Result<(), AccessError> {
    let is_reserved = [Principal::ANONYMOUS, Principal::Node.name(), "*"].contains(&name);
    if is_line(name, limits::USER_NAME_BYTES_MAX) && !is_reserved {
        Ok(())
    } else {
        Err(AccessError::Name(name.to_owned()))
    }
}

/// Like [`check_user_name`], and rejects names that RocketMQ clients could not send.
///
/// # Errors
/// `Name`, `AccessKey`.
pub fn check_access_key(name: &str) -> Result<(), AccessError> {
    check_user_name(name)?;
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '@');
    if name.chars().all(is_legal) { Ok(()) } else { Err(AccessError::AccessKey(name.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_never_shown() {
        let shown = format!("{:?} {:?}", Secret::new("12345678").unwrap(), Password::new("1234 ä").unwrap());
        assert!(!shown.contains("1234"), "{shown}");
        for bad in ["", "12345", "with blank", "übergröße", &"x".repeat(257)] {
            let error = Secret::new(bad).unwrap_err().to_string();
            assert!(bad.is_empty() || !error.contains(bad), "{error}");
        }
        for bad in ["", "a\0b", &"x".repeat(1_025)] {
            assert_eq!(Password::new(bad), Err(AccessError::Password));
        }
    }

    #[test]
    fn only_a_signing_secret_restricts_the_characters_of_a_name() {
        let signer = User { signing_secret: Some(EncryptedSecret(Vec::new())), ..User::default() };
        for name in ["a", "billing-app", "team@x", "A.b_1"] {
            signer.check(name).unwrap();
        }
        for name in ["a b", "CN=a,O=b", "a/b", "ä"] {
            User::default().check(name).unwrap();
            assert_eq!(signer.check(name), Err(AccessError::AccessKey(name.to_owned())));
        }
        for name in ["", "a\nb", "*", "ANONYMOUS", "(node)", &"x".repeat(256)] {
            assert_eq!(User::default().check(name), Err(AccessError::Name(name.to_owned())));
        }
    }
}
