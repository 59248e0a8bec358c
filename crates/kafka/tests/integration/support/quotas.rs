//! Client quotas of the fake broker.

use duolog_broker::api::{ItemResult, QuotaApi};
use duolog_broker::{BrokerError, QuotaLimiter};
use duolog_types::{ClientQuotas, QuotaChange, QuotaEntity};

use super::FakeBroker;

impl QuotaApi for FakeBroker {
    fn quota_limiter(&self) -> &QuotaLimiter {
        &self.limiter
    }

    async fn client_quotas(&self) -> ClientQuotas {
        self.state.lock().quotas.clone()
    }

    async fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> ItemResult<()> {
        let mut quotas = self.client_quotas().await;
        quotas.alter(entity, &changes).map_err(|error| BrokerError::InvalidRequest(error.to_string()))?;
        if !validate_only {
            self.limiter.configure(&quotas);
            self.state.lock().quotas = quotas;
        }
        Ok(())
    }
}
