//! The front-end interface to users and ACLs.

use duolog_security::audit;
use duolog_types::{Acl, AclFilter, Action, Session, User};

use super::ItemResult;

/// Authentication and authorization for front ends.
pub trait AccessApi {
    /// Returns a user with its secret, to verify client credentials; `None` if it does not exist.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while this node is loading users.
    fn user(&self, name: &str) -> ItemResult<Option<User>>;

    /// The authorizer of all ports. Everything is allowed while authorization is off, and to nodes and super users. A
    /// disabled user is allowed nothing. It writes no audit event, so it suits filtering a listing.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while this node is loading users and ACLs.
    fn is_allowed(&self, session: &Session, action: Action<'_>) -> ItemResult<bool>;

    /// Like [`is_allowed`](Self::is_allowed), for an action that a client requested. Denials and administrative actions go to
    /// the audit log. `request` names the API, RPC or route.
    ///
    /// # Errors
    /// As [`is_allowed`](Self::is_allowed).
    fn authorize(&self, session: &Session, action: Action<'_>, request: &str) -> ItemResult<bool> {
        self.is_allowed(session, action).inspect(|is_allowed| audit::decision(session, action, request, *is_allowed))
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
