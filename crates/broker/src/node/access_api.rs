//! The [`AccessApi`] of the broker.

use duolog_types::{Acl, AclFilter, Action, Principal, Session, User, UserStatus, UserType, is_allowed};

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

    fn is_allowed(&self, session: &Session, action: Action<'_>) -> ItemResult<bool> {
        if !self.0.settings.authorization_enabled || session.principal == Principal::Node {
            return Ok(true);
        }
        let (catalog, name) = (self.0.metadata.catalog(), session.principal.name());
        let is_granted = match catalog.user(name).map(|row| &row.user) {
            Some(user) if user.status == UserStatus::Disabled => false,
            Some(user) if user.user_type == UserType::Super => true,
            _ => is_allowed(catalog.acls_of(name), session, action),
        };
        match is_granted {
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
