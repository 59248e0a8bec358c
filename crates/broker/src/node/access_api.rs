//! The [`AccessApi`] of the broker.

use duolog_types::{Access, Acl, AclFilter, User, UserType, is_allowed};

use crate::api::{AccessApi, ItemResult};
use crate::controller::access::acls;
use crate::error::BrokerError;
use crate::node::broker::Broker;

impl AccessApi for Broker {
    fn user(&self, name: &str) -> ItemResult<Option<User>> {
        let catalog = self.0.metadata.catalog();
        match catalog.user(name).map(|row| row.user.clone()) {
            None if self.0.metadata.is_behind(&catalog) => Err(BrokerError::LeaderNotAvailable),
            found => Ok(found),
        }
    }

    fn is_allowed(&self, access: &Access<'_>) -> ItemResult<bool> {
        let catalog = self.0.metadata.catalog();
        let is_super = catalog.user(access.user).is_some_and(|row| row.user.user_type == UserType::Super);
        match is_super || is_allowed(catalog.acls_of(access.user), access) {
            false if self.0.metadata.is_behind(&catalog) => Err(BrokerError::LeaderNotAvailable),
            response => Ok(response),
        }
    }

    async fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.0.metadata.loaded_catalog().await.acls().filter(|acl| filter.finds(acl)).cloned().collect()
    }

    async fn create_acls(&self, acls: Vec<Acl>) -> Vec<ItemResult<()>> {
        acls::create(&self.0.controller, acls).await
    }

    async fn delete_acls(&self, filters: Vec<AclFilter>) -> Vec<ItemResult<Vec<Acl>>> {
        acls::delete(&self.0.controller, filters).await
    }
}
