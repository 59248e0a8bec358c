//! Changes to client quotas, which are stored in the catalog.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{QuotaChange, QuotaEntity};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};

const TIMEOUT: Duration = Duration::from_secs(30);

impl Controller {
    /// Changes the quotas of an entity and returns once this node enforces them.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            let checked = self.metadata.catalog().quotas.check(&entity, &changes);
            checked.map_err(|error| BrokerError::InvalidRequest(error.to_string()))?;
            if validate_only {
                return Ok(());
            }
            let deadline = Instant::now() + TIMEOUT;
            let command = CatalogCommand::AlterQuotas { entity, changes };
            match self.propose(command, deadline).await? {
                Response::AccessChanged { version } => self.metadata.wait_catalog(version, deadline).await,
                Response::Invalid(reason) => Err(BrokerError::InvalidRequest(reason)),
                other => Err(unexpected(&other)),
            }
        })
    }
}
