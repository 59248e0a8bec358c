//! Client quotas.

use duolog_admin_api::{Quota, QuotaEntity, QuotaList, QuotaName, QuotaUpdate};
use duolog_types::AclOperation::{AlterConfigs, DescribeConfigs};
use duolog_types::{self as types, QuotaChange, QuotaKind};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::Json;
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(DescribeConfigs), route!(list));
    routes.api(Permission::Cluster(AlterConfigs), route!(set));
    routes.api(Permission::Cluster(AlterConfigs), route!(delete));
}

/// Lists the quotas.
#[utoipa::path(get, path = "/quotas", responses((status = 200, body = QuotaList)))]
async fn list(node: NodeHandles) -> Json<QuotaList> {
    let name =
        |name: &types::QuotaName| name.name().map_or(QuotaName::Default, |name| QuotaName::Name(name.to_owned()));
    let all = node.broker.metadata().client_quotas().await;
    let quotas = all.iter().map(|(entity, rates)| Quota {
        entity: QuotaEntity { user: entity.user.as_ref().map(name), client_id: entity.client_id.as_ref().map(name) },
        produce_bytes_per_second: rates.get(&QuotaKind::Produce).copied(),
        consume_bytes_per_second: rates.get(&QuotaKind::Consume).copied(),
        request_percentage: rates.get(&QuotaKind::Request).map(|rate| QuotaKind::Request.value_of(*rate)),
        controller_mutation_rate: rates.get(&QuotaKind::Mutation).map(|rate| QuotaKind::Mutation.value_of(*rate)),
    });
    Json(QuotaList { quotas: quotas.collect() })
}

/// Sets the rates of an entity, and returns all quotas.
#[utoipa::path(patch, path = "/quotas", request_body = QuotaUpdate, responses((status = 200, body = QuotaList)))]
async fn set(node: NodeHandles, caller: Caller, Json(update): Json<QuotaUpdate>) -> ApiResult<Json<QuotaList>> {
    let stored = |kind: QuotaKind, value: Option<f64>| {
        value.map(|value| kind.rate_of(value)).transpose().map(|rate| (kind, rate)).map_err(ApiError::invalid)
    };
    let rates = [
        (QuotaKind::Produce, update.produce_bytes_per_second),
        (QuotaKind::Consume, update.consume_bytes_per_second),
        stored(QuotaKind::Request, update.request_percentage)?,
        stored(QuotaKind::Mutation, update.controller_mutation_rate)?,
    ];
    let changes: Vec<QuotaChange> = rates.into_iter().filter(|(_, rate)| rate.is_some()).collect();
    if changes.is_empty() {
        return Err(ApiError::invalid(
            "the request has no rate: set produce_bytes_per_second, consume_bytes_per_second, request_percentage or \
             controller_mutation_rate",
        ));
    }
    alter(node, &caller, update.entity, changes).await
}

/// Removes all rates of an entity, and returns all quotas.
#[utoipa::path(post, path = "/quotas/delete", request_body = QuotaEntity, responses((status = 200, body = QuotaList)))]
async fn delete(node: NodeHandles, caller: Caller, Json(entity): Json<QuotaEntity>) -> ApiResult<Json<QuotaList>> {
    alter(node, &caller, entity, QuotaKind::ALL.map(|kind| (kind, None)).into()).await
}

async fn alter(
    node: NodeHandles,
    caller: &Caller,
    entity: QuotaEntity,
    changes: Vec<QuotaChange>,
) -> ApiResult<Json<QuotaList>> {
    let name = |name| match name {
        QuotaName::Default => types::QuotaName::Default,
        QuotaName::Name(name) => types::QuotaName::Named(name),
    };
    let entity = types::QuotaEntity { user: entity.user.map(name), client_id: entity.client_id.map(name) };
    let change = entity.describe_changes(&changes);
    node.broker.controller().alter_client_quotas(entity, changes, false).await?;
    caller.changed(change);
    Ok(list(node).await)
}
