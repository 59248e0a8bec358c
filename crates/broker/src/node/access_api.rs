//! The [`AccessApi`] of the broker.

use duolog_security::secrets::WrongKey;
use duolog_types::{
    Acl, AclFilter, AclOperation, AclResourceType, Action, Principal, Session, User, UserStatus, UserType,
    is_allowed_on_any,
};
use futures_util::FutureExt;

use crate::api::{AccessApi, ItemResult, Signer, UserError, VerifierChanges};
use crate::controller::access::acls;
use crate::error::BrokerError;
use crate::metadata::authorizer;
use crate::metadata::image::MetadataImage;
use crate::node::broker::Broker;

impl AccessApi for Broker {
    fn user(&self, name: &str) -> ItemResult<Option<User>> {
        let catalog = self.0.metadata.catalog();
        let is_bootstrap_user = self.0.settings.bootstrap_user.as_ref().is_some_and(|first| first.name == name);
        let is_pending = is_bootstrap_user && catalog.users().next().is_none();
        match catalog.user(name).map(|row| row.user.clone()) {
            None if is_pending || self.0.metadata.is_behind(&catalog) => Err(BrokerError::LeaderNotAvailable),
            found => Ok(found),
        }
    }

    fn signer(&self, name: &str) -> ItemResult<Option<Signer>> {
        let Some(User { signing_secret: Some(encrypted), status, .. }) = self.user(name)? else { return Ok(None) };
        let key = self.0.settings.secrets_key.as_ref().ok_or(WrongKey);
        let secret = key.and_then(|key| key.decrypt(name, &encrypted)).map_err(|error| {
            static LOGGED: std::sync::Once = std::sync::Once::new();
            LOGGED.call_once(|| tracing::error!(user = name, %error, "failed to decrypt a signing secret"));
            BrokerError::InvalidConfig(error.to_string())
        })?;
        Ok(Some(Signer { secret, status }))
    }

    async fn users(&self) -> Vec<(String, User)> {
        self.0.controller.users().await
    }

    async fn alter_verifiers(&self, name: &str, changes: VerifierChanges) -> Result<(), UserError> {
        self.0.controller.alter_verifiers(name, &changes).await
    }

    fn is_allowed(&self, session: &Session, action: Action<'_>) -> ItemResult<bool> {
        decide(self, session, |catalog| authorizer::is_allowed(catalog, session, action))
    }

    fn is_allowed_on_any(
        &self,
        session: &Session,
        operation: AclOperation,
        resource_type: AclResourceType,
    ) -> ItemResult<bool> {
        decide(self, session, |catalog| {
            let acls = catalog.acls_of(session.principal.name()).into_iter().flatten();
            is_allowed_on_any(acls, session, operation, resource_type)
        })
    }

    fn is_restricted(&self, session: &Session) -> bool {
        decide(self, session, |_| false) != Ok(true)
    }

    fn enforces_acls(&self) -> bool {
        self.0.settings.authorization_enabled
    }

    async fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.0.metadata.loaded_catalog().await.acls().filter(|acl| filter.finds(acl)).cloned().collect()
    }

    fn create_acls(&self, acls: Vec<Acl>) -> impl Future<Output = Vec<ItemResult<()>>> {
        acls::create(&self.0.controller, acls).boxed()
    }

    fn delete_acls(&self, filters: Vec<AclFilter>) -> impl Future<Output = Vec<ItemResult<Vec<Acl>>>> {
        acls::delete(&self.0.controller, filters).boxed()
    }
}

/// Asks `by_acls` unless the principal alone decides. ACLs that are still loading decide nothing, since a denial or a
/// deletion may be missing.
fn decide(broker: &Broker, session: &Session, by_acls: impl FnOnce(&MetadataImage) -> bool) -> ItemResult<bool> {
    if !broker.0.settings.authorization_enabled || session.principal == Principal::Node {
        return Ok(true);
    }
    let catalog = broker.0.metadata.catalog();
    match catalog.user(session.principal.name()).map(|row| &row.user) {
        Some(user) if user.user_type == UserType::Super && user.status != UserStatus::Disabled => Ok(true),
        _ if broker.0.metadata.is_behind(&catalog) => Err(BrokerError::LeaderNotAvailable),
        Some(user) if user.status == UserStatus::Disabled => Ok(false),
        _ => Ok(by_acls(&catalog)),
    }
}
