//! Users and ACLs: authorization queries and changes. Both are stored in the catalog.
//!
//! The local catalog replica decides. Until it has caught up after a restart, denials are retriable errors.

mod acls;
mod bootstrap_user;
mod users;

use std::future::Future;

use duolog_types::{Access, Acl, AclFilter, User, UserType, is_allowed};

pub use bootstrap_user::BootstrapUser;
pub(crate) use bootstrap_user::create as create_bootstrap_user;
pub use users::{UserEdit, UserError};

use crate::api::ItemResult;
use crate::error::BrokerError;
use crate::node::broker::Broker;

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

impl AccessApi for Broker {
    fn user(&self, name: &str) -> ItemResult<Option<User>> {
        let catalog = self.catalog();
        match catalog.user(name).map(|row| row.user.clone()) {
            None if self.is_behind(&catalog) => Err(BrokerError::LeaderNotAvailable),
            found => Ok(found),
        }
    }

    fn is_allowed(&self, access: &Access<'_>) -> ItemResult<bool> {
        let catalog = self.catalog();
        let is_super = catalog.user(access.user).is_some_and(|row| row.user.user_type == UserType::Super);
        match is_super || is_allowed(catalog.acls_of(access.user), access) {
            false if self.is_behind(&catalog) => Err(BrokerError::LeaderNotAvailable),
            answer => Ok(answer),
        }
    }

    async fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.loaded_catalog().await.acls().filter(|acl| filter.finds(acl)).cloned().collect()
    }

    async fn create_acls(&self, acls: Vec<Acl>) -> Vec<ItemResult<()>> {
        acls::create(self, acls).await
    }

    async fn delete_acls(&self, filters: Vec<AclFilter>) -> Vec<ItemResult<Vec<Acl>>> {
        acls::delete(self, filters).await
    }
}
