//! ACLs of the fake broker.

use duolog_broker::BrokerError;
use duolog_broker::api::{AccessApi, ItemResult};
use duolog_types::{Acl, AclFilter, Action, Session, User};

use super::FakeBroker;

impl AccessApi for FakeBroker {
    fn user(&self, _: &str) -> ItemResult<Option<User>> {
        Ok(None)
    }

    fn is_allowed(&self, _: &Session, _: Action<'_>) -> ItemResult<bool> {
        Ok(true)
    }

    async fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.state.lock().acls.iter().filter(|acl| filter.finds(acl)).cloned().collect()
    }

    async fn create_acls(&self, acls: Vec<Acl>) -> Vec<ItemResult<()>> {
        let create = |acl: Acl| {
            acl.check().map_err(|error| BrokerError::InvalidRequest(error.to_string()))?;
            self.state.lock().acls.insert(acl);
            Ok(())
        };
        acls.into_iter().map(create).collect()
    }

    async fn delete_acls(&self, filters: Vec<AclFilter>) -> Vec<ItemResult<Vec<Acl>>> {
        let delete = |filter: AclFilter| {
            let mut state = self.state.lock();
            let found = state.acls.iter().filter(|acl| filter.finds(acl)).cloned().collect();
            state.acls.retain(|acl| !filter.finds(acl));
            Ok(found)
        };
        filters.into_iter().map(delete).collect()
    }
}
