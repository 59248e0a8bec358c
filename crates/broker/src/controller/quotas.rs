//! Changes to client quotas, which are stored in the catalog.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::{CatalogCommand, Command};
use duolog_types::{BrokerGroupId, FlushPolicy, QuotaChange, QuotaEntity};
use tokio::time::Instant;

use crate::api::ItemResult;
use crate::controller::Controller;
use crate::error::BrokerError;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn alter(
    controller: &Controller,
    entity: QuotaEntity,
    changes: Vec<QuotaChange>,
    validate_only: bool,
) -> ItemResult<()> {
    let checked = controller.metadata.catalog().quotas.check(&entity, &changes);
    checked.map_err(|error| BrokerError::InvalidRequest(error.to_string()))?;
    if validate_only {
        return Ok(());
    }
    let deadline = Instant::now() + TIMEOUT;
    let command = Command::Catalog(CatalogCommand::AlterQuotas { entity, changes });
    match controller.replicas.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline).await? {
        Response::AccessChanged { version } => controller.metadata.wait_catalog(version, deadline).await,
        Response::Invalid(reason) => Err(BrokerError::InvalidRequest(reason)),
        other => Err(BrokerError::Storage(format!("unexpected response from the catalog: {other:?}"))),
    }
}
