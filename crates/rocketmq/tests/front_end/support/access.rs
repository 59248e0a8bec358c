//! Users and ACLs of the fake brokers.

use duolog_broker::api::{AccessApi, ItemResult, Signer, UserError, VerifierChanges};
use duolog_types::{
    Acl, AclFilter, AclOperation, AclResourceType, Action, Secret, Session, User, UserType, is_allowed,
    is_allowed_on_any,
};

use super::FakeBroker;

impl AccessApi for FakeBroker {
    fn user(&self, name: &str) -> ItemResult<Option<User>> {
        Ok(self.state.lock().users.get(name).cloned())
    }

    /// The fake stores secrets without encryption.
    fn signer(&self, name: &str) -> ItemResult<Option<Signer>> {
        let Some(User { signing_secret: Some(stored), status, .. }) = self.user(name)? else { return Ok(None) };
        Ok(Some(Signer { secret: Secret::new(String::from_utf8(stored.0).unwrap()).unwrap(), status }))
    }

    async fn users(&self) -> Vec<(String, User)> {
        Vec::new()
    }

    async fn alter_verifiers(&self, name: &str, _: VerifierChanges) -> Result<(), UserError> {
        Err(UserError::Unknown(name.to_owned()))
    }

    fn is_allowed(&self, session: &Session, action: Action<'_>) -> ItemResult<bool> {
        Ok(!self.is_restricted(session) || is_allowed(&self.state.lock().acls, session, action))
    }

    fn is_allowed_on_any(
        &self,
        session: &Session,
        operation: AclOperation,
        resource_type: AclResourceType,
    ) -> ItemResult<bool> {
        Ok(!self.is_restricted(session)
            || is_allowed_on_any(&self.state.lock().acls, session, operation, resource_type))
    }

    fn is_restricted(&self, session: &Session) -> bool {
        self.state.lock().users.get(session.principal.name()).is_none_or(|user| user.user_type != UserType::Super)
    }

    fn enforces_acls(&self) -> bool {
        self.state.lock().enforces_acls
    }

    async fn acls(&self, _: &AclFilter) -> Vec<Acl> {
        Vec::new()
    }

    async fn create_acls(&self, _: Vec<Acl>) -> Vec<ItemResult<()>> {
        Vec::new()
    }

    async fn delete_acls(&self, _: Vec<AclFilter>) -> Vec<ItemResult<Vec<Acl>>> {
        Vec::new()
    }
}
