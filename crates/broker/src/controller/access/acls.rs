//! ACL creation and deletion.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{Acl, AclFilter, limits};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};

const TIMEOUT: Duration = Duration::from_secs(30);

impl Controller {
    /// Adds ACLs and returns once this node has applied them. Results in order.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub fn create_acls(&self, acls: Vec<Acl>) -> BoxFuture<'_, Vec<ItemResult<()>>> {
        Box::pin(async move {
            let checked: Vec<ItemResult<()>> = acls
                .iter()
                .map(|acl| acl.check().map_err(|error| BrokerError::InvalidRequest(error.to_string())))
                .collect();
            let good =
                acls.into_iter().zip(&checked).filter(|(_, result)| result.is_ok()).map(|(acl, _)| acl).collect();
            let created = change(self, good, CatalogCommand::AddAcls).await;
            checked.into_iter().map(|result| result.and_then(|()| created.clone())).collect()
        })
    }

    /// Deletes the ACLs that match each filter. Returns them, in order, once this node has applied the deletion.
    pub fn delete_acls(&self, filters: Vec<AclFilter>) -> BoxFuture<'_, Vec<ItemResult<Vec<Acl>>>> {
        Box::pin(async move {
            // Catch up first, or ACLs unknown to this node would survive.
            if let Err(error) = self.metadata.catch_up_catalog(Instant::now() + TIMEOUT).await {
                return filters.iter().map(|_| Err(error.clone())).collect();
            }
            let catalog = self.metadata.catalog();
            let mut found = BTreeSet::new();
            let per_filter: Vec<Vec<Acl>> = filters
                .iter()
                .map(|filter| {
                    catalog.acls().filter(|acl| filter.finds(acl) && found.insert((*acl).clone())).cloned().collect()
                })
                .collect();
            let deleted = change(self, found.into_iter().collect(), CatalogCommand::DeleteAcls).await;
            per_filter.into_iter().map(|acls| deleted.clone().map(|()| acls)).collect()
        })
    }
}

async fn change(
    controller: &Controller,
    acls: Vec<Acl>,
    command: impl Fn(Vec<Acl>) -> CatalogCommand,
) -> ItemResult<()> {
    let deadline = Instant::now() + TIMEOUT;
    let mut version = 0;
    for some in acls.chunks(limits::ACLS_PER_COMMAND_MAX) {
        let command = command(some.to_vec());
        match controller.propose(command, deadline).await? {
            Response::AccessChanged { version: now } => version = now,
            Response::Invalid(reason) => return Err(BrokerError::InvalidRequest(reason)),
            other => return Err(unexpected(&other)),
        }
    }
    controller.metadata.wait_catalog(version, deadline).await
}
