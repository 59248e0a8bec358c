//! The front-end interface to users and ACLs.

use std::collections::BTreeMap;

use duolog_security::audit;
use duolog_types::{
    Acl, AclFilter, AclOperation, AclResourceType, Action, ScramMechanism, ScramVerifier, Secret, Session, User,
    UserStatus,
};

use super::ItemResult;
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

/// Authentication and authorization for front ends.
pub trait AccessApi {
    /// Returns a user with its verifiers, to check a login; `None` if it does not exist.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while this node is loading users.
    fn user(&self, name: &str) -> ItemResult<Option<User>>;

    /// Returns a user's signing secret; `None` if the user does not exist or has none.
    ///
    /// # Errors
    /// As [`user`](Self::user). `InvalidConfig` if this node's `auth.secrets_key` does not decrypt the secret.
    fn signer(&self, name: &str) -> ItemResult<Option<Signer>>;

    /// All users, by name. After a restart, waits briefly for the catalog to load.
    fn users(&self) -> impl Future<Output = Vec<(String, User)>> + Send;

    /// Makes all changes or none, and returns once this node has applied them. A missing user is created. A user that
    /// loses its last verifier remains, with its ACLs.
    ///
    /// # Errors
    /// `NoVerifier`, `Invalid`, `Broker`.
    fn alter_verifiers(
        &self,
        name: &str,
        changes: VerifierChanges,
    ) -> impl Future<Output = Result<(), UserError>> + Send;

    /// The authorizer of all ports. Everything is allowed while authorization is off, and to nodes and super users. A
    /// disabled user is allowed nothing. It writes no audit event, so it suits filtering a listing. The ACLs of a
    /// broadcasting group decide for its consumers' own groups.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while this node is loading users and ACLs.
    fn is_allowed(&self, session: &Session, action: Action<'_>) -> ItemResult<bool>;

    /// Like [`is_allowed`](Self::is_allowed), for at least one name of a resource type.
    ///
    /// # Errors
    /// As [`is_allowed`](Self::is_allowed).
    fn is_allowed_on_any(
        &self,
        session: &Session,
        operation: AclOperation,
        resource_type: AclResourceType,
    ) -> ItemResult<bool>;

    /// Whether anything may be denied to the session. It takes no lock while authorization is off.
    fn is_restricted(&self, session: &Session) -> bool;

    /// Like [`is_allowed`](Self::is_allowed), for an action that a client requested. Denials and administrative actions go to
    /// the audit log. `request` names the API, RPC or route.
    ///
    /// # Errors
    /// As [`is_allowed`](Self::is_allowed).
    fn authorize(&self, session: &Session, action: Action<'_>, request: &str) -> ItemResult<bool> {
        self.is_allowed(session, action).inspect(|is_allowed| audit::decision(session, action, request, *is_allowed))
    }

    /// Whether authorization is on. If not, a front end need not work out the actions of a request.
    fn enforces_acls(&self) -> bool {
        true
    }

    /// The ACLs that match a filter. After a restart, waits briefly for the catalog to load.
    fn acls(&self, filter: &AclFilter) -> impl Future<Output = Vec<Acl>> + Send;

    /// Adds ACLs and returns once this node has applied them. Results in order.
    ///
    /// # Errors
    /// `InvalidRequest`.
    fn create_acls(&self, acls: Vec<Acl>) -> impl Future<Output = Vec<ItemResult<()>>> + Send;

    /// Deletes the ACLs that match each filter. Returns them, in order, once this node has applied the deletion.
    fn delete_acls(&self, filters: Vec<AclFilter>) -> impl Future<Output = Vec<ItemResult<Vec<Acl>>>> + Send;
}
