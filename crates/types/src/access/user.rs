//! Users: a name (RocketMQ's access key) and a shared secret.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits;

/// An invalid user name, secret or ACL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// The name cannot be sent in a client's `authorization` header.
    #[error("user name {0:?}: expected 1 to {max} ASCII letters, digits, '.', '_', '-' and '@'", max = limits::USER_NAME_BYTES_MAX)]
    Name(String),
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

/// A user's secret. It is stored in plain text because verifying a shared-secret signature requires it. Neither `Debug`
/// nor a describe response shows it.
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

/// A user, without its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The shared secret.
    pub secret: Secret,
    /// Whether ACLs apply.
    pub user_type: UserType,
    /// Whether the user may authenticate.
    pub status: UserStatus,
}

/// Rejects names that clients could not send.
///
/// # Errors
/// `Name`.
pub fn check_user_name(name: &str) -> Result<(), AccessError> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '@');
    if (1..=limits::USER_NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_legal) {
        return Ok(());
    }
    Err(AccessError::Name(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_shown() {
        let secret = Secret::new("12345678").unwrap();
        let user = User { secret, user_type: UserType::Super, status: UserStatus::Enabled };
        let shown = format!("{user:?}");
        assert!(shown.contains("Super") && !shown.contains("1234"), "{shown}");
        for bad in ["", "12345", "with blank", "übergröße", &"x".repeat(257)] {
            let error = Secret::new(bad).unwrap_err().to_string();
            assert!(bad.is_empty() || !error.contains(bad), "{error}");
        }
    }

    #[test]
    fn name_must_be_valid_in_authorization_header() {
        for name in ["a", "billing-app", "team@x", "A.b_1"] {
            check_user_name(name).unwrap();
        }
        for name in ["", "a b", "a,b", "a/b", "a=b", "ä", "*", &"x".repeat(129)] {
            check_user_name(name).unwrap_err();
        }
    }
}
