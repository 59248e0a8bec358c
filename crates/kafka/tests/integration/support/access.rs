//! Users and ACLs of the fake broker.

use std::collections::BTreeSet;

use duolog_broker::BrokerError;
use duolog_broker::api::{AccessApi, ItemResult, Signer, UserError, VerifierChanges};
use duolog_types::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Action, PatternType, Principal, Session, User,
    is_allowed, is_allowed_on_any,
};

use super::FakeBroker;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Authorization {
    #[default]
    Off,
    Loading,
    On,
}

impl FakeBroker {
    pub fn with_authorization(self, authorization: Authorization) -> Self {
        self.state.lock().authorization = authorization;
        self
    }

    /// Grants an operation to the clients of a listener without authentication.
    pub fn grant(&self, resource_type: AclResourceType, name: &str, operation: AclOperation) {
        self.state.lock().acls.insert(Acl {
            resource_type,
            pattern: PatternType::Literal,
            name: name.to_owned(),
            principal: Acl::principal_of(Principal::ANONYMOUS),
            host: Acl::WILDCARD.to_owned(),
            operation,
            permission: AclPermission::Allow,
        });
    }

    /// Deletes the ACLs with this resource name.
    pub fn revoke(&self, name: &str) {
        self.state.lock().acls.retain(|acl| acl.name != name);
    }

    fn decide(&self, by_acls: impl FnOnce(&BTreeSet<Acl>) -> bool) -> ItemResult<bool> {
        let state = self.state.lock();
        match state.authorization {
            Authorization::Off => Ok(true),
            Authorization::Loading => Err(BrokerError::LeaderNotAvailable),
            Authorization::On => Ok(by_acls(&state.acls)),
        }
    }

    /// Creates, replaces or deletes a user.
    pub fn set_user(&self, name: &str, user: Option<User>) {
        let users = &mut self.state.lock().users;
        users.remove(name);
        users.extend(user.map(|user| (name.to_owned(), user)));
    }
}

impl AccessApi for FakeBroker {
    fn user(&self, name: &str) -> ItemResult<Option<User>> {
        Ok(self.state.lock().users.get(name).cloned())
    }

    fn signer(&self, _: &str) -> ItemResult<Option<Signer>> {
        Ok(None)
    }

    async fn users(&self) -> Vec<(String, User)> {
        self.state.lock().users.clone().into_iter().collect()
    }

    async fn alter_verifiers(&self, name: &str, changes: VerifierChanges) -> Result<(), UserError> {
        self.set_user(name, Some(changes.applied_to(name, self.user(name)?)?));
        Ok(())
    }

    fn is_allowed(&self, session: &Session, action: Action<'_>) -> ItemResult<bool> {
        self.decide(|acls| is_allowed(acls, session, action))
    }

    fn is_allowed_on_any(
        &self,
        session: &Session,
        operation: AclOperation,
        resource_type: AclResourceType,
    ) -> ItemResult<bool> {
        self.decide(|acls| is_allowed_on_any(acls, session, operation, resource_type))
    }

    fn is_restricted(&self, _: &Session) -> bool {
        self.state.lock().authorization != Authorization::Off
    }

    async fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.state.lock().acls.iter().filter(|acl| filter.finds(acl)).cloned().collect()
    }

    async fn create_acls(&self, acls: Vec<Acl>) -> Vec<ItemResult<()>> {
        self.count_change();
        let create = |acl: Acl| {
            acl.check().map_err(|error| BrokerError::InvalidRequest(error.to_string()))?;
            self.state.lock().acls.insert(acl);
            Ok(())
        };
        acls.into_iter().map(create).collect()
    }

    async fn delete_acls(&self, filters: Vec<AclFilter>) -> Vec<ItemResult<Vec<Acl>>> {
        self.count_change();
        let delete = |filter: AclFilter| {
            let mut state = self.state.lock();
            let found = state.acls.iter().filter(|acl| filter.finds(acl)).cloned().collect();
            state.acls.retain(|acl| !filter.finds(acl));
            Ok(found)
        };
        filters.into_iter().map(delete).collect()
    }
}
