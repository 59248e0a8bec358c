//! Changes to client quotas, which are stored in the catalog, and the quota on changes of topics (KIP-599).

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{QuotaChange, QuotaEntity};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};
use crate::quota::Quota;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A client's `controller_mutation_rate`.
#[derive(Debug, Clone, Copy)]
pub enum MutationQuota {
    /// Changes are rejected while the quota is exceeded.
    Strict(Quota),
    /// Changes are only counted. The front end throttles the client.
    Permissive(Quota),
}

impl Controller {
    /// A controller that counts the partitions that it creates or deletes against a client's quota.
    #[must_use]
    pub fn with_quota(&self, quota: Option<MutationQuota>) -> Self {
        Self { quota, ..self.clone() }
    }

    /// Counts the partitions of a valid change. One change may overdraw the quota.
    pub(super) fn admit_mutations(&self, partitions: usize) -> ItemResult<()> {
        let (quota, wait_max) = match self.quota.filter(|_| partitions > 0) {
            None => return Ok(()),
            Some(MutationQuota::Strict(quota)) => (quota, Duration::ZERO),
            Some(MutationQuota::Permissive(quota)) => (quota, Duration::MAX),
        };
        let limiter = self.metadata.quota_limiter();
        let Err(wait) = limiter.reserve(quota, partitions, wait_max) else { return Ok(()) };
        limiter.count_throttle(quota, wait);
        Err(BrokerError::MutationQuotaExceeded { retry_after_ms: wait.as_millis() as u64 })
    }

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
