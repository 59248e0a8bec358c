//! The front-end interface to client quotas.

use duolog_types::{ClientQuotas, QuotaChange, QuotaEntity};

use super::ItemResult;
use crate::quota::QuotaLimiter;

/// Client quotas for front ends.
pub trait QuotaApi {
    /// This node's limiter, which all front ends share.
    fn quota_limiter(&self) -> &QuotaLimiter;

    /// All quotas. After a restart, waits briefly for the catalog to load.
    fn client_quotas(&self) -> impl Future<Output = ClientQuotas> + Send;

    /// Changes the quotas of an entity and returns once this node enforces them.
    ///
    /// # Errors
    /// `InvalidRequest`.
    fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> + Send;
}
