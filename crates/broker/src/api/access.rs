//! The front-end interface to users and ACLs.

use duolog_types::{Access, Acl, AclFilter, User};

use super::ItemResult;

/// Authentication and authorization for front ends.
pub trait AccessApi {
    /// Returns a user with its secret, to verify client credentials; `None` if it does not exist.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while this node is loading users.
    fn user(&self, name: &str) -> ItemResult<Option<User>>;

    /// Whether a user is authorized. Super users bypass ACLs.
    ///
    /// # Errors
    /// `LeaderNotAvailable` while this node is loading users and ACLs.
    fn is_allowed(&self, access: &Access<'_>) -> ItemResult<bool>;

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
