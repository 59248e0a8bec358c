//! The [`QuotaApi`] of the broker.

use duolog_types::{ClientQuotas, QuotaChange, QuotaEntity};
use futures_util::FutureExt;

use crate::api::{ItemResult, QuotaApi};
use crate::controller::quotas;
use crate::node::broker::Broker;
use crate::quota::QuotaLimiter;

impl QuotaApi for Broker {
    fn quota_limiter(&self) -> &QuotaLimiter {
        &self.0.metadata.quota_limiter
    }

    async fn client_quotas(&self) -> ClientQuotas {
        self.0.metadata.loaded_catalog().await.quotas.clone()
    }

    fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> impl Future<Output = ItemResult<()>> {
        quotas::alter(&self.0.controller, entity, changes, validate_only).boxed()
    }
}
