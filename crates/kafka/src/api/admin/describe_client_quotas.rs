//! DescribeClientQuotas (48), versions 0–1: the quotas of the entities that match a filter. KIP-546.

use std::collections::BTreeSet;

use duolog_types::{AclOperation, AclResourceType, Action, QuotaEntity, QuotaError};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::string;
use crate::protocol::schema::{BOOL, INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// Kafka's entity type of connection rates. A filter may name it, and matches nothing.
const IP: &str = "ip";

impl Handler for DescribeClientQuotasRequest {
    const SUPPORTED: Versions = 0..=1;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 1,
        fields: &[
            field(
                "components",
                Kind::Structs(&[
                    field("entity_type", Kind::String),
                    field("match_type", INT8),
                    field("match", Kind::String),
                ]),
            ),
            field("strict", BOOL),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::DescribeConfigs)]);
    type Output = DescribeClientQuotasResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let checked = match server.authorize(context, Action::on_cluster(AclOperation::DescribeConfigs)) {
            Ok(()) => check(&request.components).map_err(|(code, message)| server.rejection(code, message)),
            Err(error) => Err(server.failure(&error)),
        };
        let response = DescribeClientQuotasResponse::default();
        if let Err(Failure { code, message }) = checked {
            return response.with_error_code(code).with_error_message(message).with_entries(None);
        }
        let quotas = server.broker.metadata().client_quotas().await;
        let entries = quotas.iter().filter(|(entity, _)| is_match(&request, entity)).map(|(entity, rates)| {
            let parts = entity.parts().map(|(entity_type, name)| {
                let part = EntityData::default().with_entity_type(StrBytes::from_static_str(entity_type));
                part.with_entity_name(name.name().map(string))
            });
            let values = rates.iter().map(|(kind, rate)| {
                ValueData::default().with_key(StrBytes::from_static_str(kind.key())).with_value(kind.value_of(*rate))
            });
            EntryData::default().with_entity(parts.collect()).with_values(values.collect())
        });
        response.with_error_message(None).with_entries(Some(entries.collect()))
    }
}

fn check(components: &[ComponentData]) -> Result<(), (ResponseError, String)> {
    let mut seen = BTreeSet::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if ![QuotaEntity::USER, QuotaEntity::CLIENT_ID, IP].contains(&entity_type) {
            return Err((
                ResponseError::UnsupportedVersion,
                QuotaError::EntityType(entity_type.to_owned()).to_string(),
            ));
        }
        if !seen.insert(entity_type) {
            return Err((ResponseError::InvalidRequest, format!("the filter names {entity_type} more than once")));
        }
        if !matches!(
            (component.match_type, &component._match),
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None)
        ) {
            let message =
                format!("invalid filter for {entity_type}: expected match type 0 with a name, or 1 or 2 without");
            return Err((ResponseError::InvalidRequest, message));
        }
    }
    Ok(())
}

/// An entity must match every component. With `strict` it must have no other part.
fn is_match(filter: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has = |component: &ComponentData| {
        entity.parts().any(|(entity_type, name)| {
            entity_type == component.entity_type.as_str()
                && (component.match_type == MATCH_ANY || name.name() == component._match.as_deref())
        })
    };
    filter.components.iter().all(has) && (!filter.strict || entity.parts().count() == filter.components.len())
}
