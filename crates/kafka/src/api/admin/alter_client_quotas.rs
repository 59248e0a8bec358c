//! AlterClientQuotas (49), versions 0–1: sets and removes quotas. Each entity changes atomically. KIP-546.

use std::collections::BTreeMap;

use duolog_broker::BrokerError;
use duolog_broker::api::ItemResult;
use duolog_security::audit;
use duolog_types::{AclOperation, AclResourceType, Action, QuotaChange, QuotaEntity, QuotaKind};
use kafka_protocol::messages::alter_client_quotas_request::{self as request, OpData};
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{BOOL, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

const FLOAT64: Kind = Kind::Fixed(8);

impl Handler for AlterClientQuotasRequest {
    const SUPPORTED: Versions = 0..=1;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 1,
        fields: &[
            field(
                "entries",
                Kind::Structs(&[
                    field(
                        "entity",
                        Kind::Structs(&[field("entity_type", Kind::String), field("entity_name", Kind::String)]),
                    ),
                    field(
                        "ops",
                        Kind::Structs(&[field("key", Kind::String), field("value", FLOAT64), field("remove", BOOL)]),
                    ),
                ]),
            ),
            field("validate_only", BOOL),
        ],
    };
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::AlterConfigs)]);
    type Output = AlterClientQuotasResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let authorized = server.authorize(context, Action::on_cluster(AclOperation::AlterConfigs));
        let mut counts = BTreeMap::new();
        for entity in request.entries.iter().flat_map(entity_of) {
            *counts.entry(entity).or_insert(0) += 1;
        }
        let mut entries = Vec::with_capacity(request.entries.len());
        for entry in request.entries {
            // As in Kafka, a repeated entity has one result, because clients keep one per entity.
            let parsed = entity_of(&entry).map(|entity| (counts.remove(&entity), entity));
            let parsed = match parsed {
                Ok((None, _)) => continue,
                Ok((Some(1), entity)) => changes_of(&entry).map(|changes| (entity, changes)),
                Ok(_) => {
                    Err(BrokerError::InvalidRequest("the entity is named more than once in the request".to_owned()))
                }
                Err(error) => Err(error),
            };
            let result = match authorized.clone().and(parsed) {
                Ok((entity, changes)) => {
                    let change = entity.describe_changes(&changes);
                    let result =
                        server.broker.controller().alter_client_quotas(entity, changes, request.validate_only).await;
                    if result.is_ok() && !request.validate_only {
                        audit::changed(&context.session, change);
                    }
                    result
                }
                Err(_) if removes_ip_quota(&entry) => authorized.clone(),
                Err(error) => Err(error),
            };
            let Failure { code, message } = result.err().map_or(Failure::NONE, |error| server.failure(&error));
            let entity = entry.entity.into_iter().map(|part| {
                EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
            });
            entries.push(
                EntryData::default().with_error_code(code).with_error_message(message).with_entity(entity.collect()),
            );
        }
        AlterClientQuotasResponse::default().with_entries(entries)
    }
}

fn entity_of(entry: &request::EntryData) -> ItemResult<QuotaEntity> {
    let parts = entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
    QuotaEntity::from_parts(parts).map_err(|error| BrokerError::InvalidRequest(error.to_string()))
}

/// An IP address never has a quota, so removing it succeeds.
fn removes_ip_quota(entry: &request::EntryData) -> bool {
    matches!(&entry.entity[..], [part] if part.entity_type.as_str() == "ip")
        && entry.ops.iter().all(|operation| operation.remove)
}

fn changes_of(entry: &request::EntryData) -> ItemResult<Vec<QuotaChange>> {
    let mut changes: Vec<QuotaChange> = Vec::new();
    for operation in &entry.ops {
        // As in Kafka, removing a quota that is not set succeeds.
        if operation.remove && QuotaKind::from_key(operation.key.as_str()).is_none() {
            continue;
        }
        let (kind, rate) = change(operation).map_err(BrokerError::InvalidRequest)?;
        if changes.iter().any(|(earlier, _)| *earlier == kind) {
            return Err(BrokerError::InvalidRequest(format!("quota {} is named more than once", kind.key())));
        }
        changes.push((kind, rate));
    }
    Ok(changes)
}

fn change(operation: &OpData) -> Result<QuotaChange, String> {
    let key = operation.key.as_str();
    let value = operation.value;
    let Some(kind) = QuotaKind::from_key(key) else {
        let keys = QuotaKind::ALL.map(QuotaKind::key).join(", ");
        return Err(format!("quota {key:?} is not supported: expected one of {keys}"));
    };
    Ok((kind, if operation.remove { None } else { Some(kind.rate_of(value).map_err(|error| error.to_string())?) }))
}
