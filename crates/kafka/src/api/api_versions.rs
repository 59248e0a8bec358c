//! ApiVersions (18), versions 0–4: the supported APIs and versions. KIP-35, KIP-511.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::SupportedApi;
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// `kafka-features describe` needs at least one feature. The level names the Kafka release whose metadata the catalog
/// resembles, and has no effect. Features that clients act on (`group.version`, …) are omitted
/// until they are implemented.
const METADATA_VERSION: StrBytes = StrBytes::from_static_str("metadata.version");
/// 3.3-IV3, the lowest that Kafka 4 knows.
const METADATA_LEVEL_MIN: i16 = 7;
/// 4.0-IV3.
const METADATA_LEVEL: i16 = 25;
/// Java 4 and franz-go use transaction version 2 only if it is finalized (KIP-890). The level cannot be changed.
const TRANSACTION_VERSION: StrBytes = StrBytes::from_static_str("transaction.version");
const TRANSACTION_LEVEL: i16 = 2;
/// Name, lowest supported level, and finalized level of each feature.
const FEATURES: [(StrBytes, i16, i16); 4] = [
    (StrBytes::from_static_str("group.version"), 1, 1),
    (METADATA_VERSION, METADATA_LEVEL_MIN, METADATA_LEVEL),
    // Level 2 adds dead letters (KIP-1191).
    (StrBytes::from_static_str("share.version"), 2, 2),
    (TRANSACTION_VERSION, TRANSACTION_LEVEL, TRANSACTION_LEVEL),
];

/// How long an isolated node delays the handshake of librdkafka. That client often reconnects at once to the node that has closed
/// its connection. It selects another one only if it has no connection at its next query, a second later.
const ISOLATED_DELAY: Duration = Duration::from_millis(1_500);

impl Handler for ApiVersionsRequest {
    const SUPPORTED: Versions = 0..=4;
    const PERMISSIONS: Permissions = Permissions::Open;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("client_software_name", Kind::String).from(3),
            field("client_software_version", Kind::String).from(3),
        ],
    };
    type Output = ApiVersionsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        context.introduce(&request.client_software_name, &request.client_software_version);
        if context.is_librdkafka() && server.broker.metadata().is_isolated() {
            tokio::time::sleep(ISOLATED_DELAY).await;
        }
        response(server.apis)
    }
}

/// Response to an unsupported version. It must be encoded as version 0, so that the client can read the supported
/// versions.
pub(crate) fn unsupported_version(server: &ServerState) -> ApiVersionsResponse {
    let code = ResponseError::UnsupportedVersion.code();
    server.metrics.count_error(code);
    response(server.apis).with_error_code(code)
}

fn response(apis: &[SupportedApi]) -> ApiVersionsResponse {
    let api_keys = apis
        .iter()
        .map(|api| {
            ApiVersion::default()
                .with_api_key(api.key as i16)
                .with_min_version(api.version_min)
                .with_max_version(api.version_max_inclusive)
        })
        .collect();
    let supported = FEATURES.map(|(name, level_min, level)| {
        SupportedFeatureKey::default().with_name(name).with_min_version(level_min).with_max_version(level)
    });
    let finalized = FEATURES.map(|(name, _, level)| {
        FinalizedFeatureKey::default().with_name(name).with_min_version_level(level).with_max_version_level(level)
    });
    ApiVersionsResponse::default()
        .with_api_keys(api_keys)
        .with_supported_features(supported.into())
        .with_finalized_features_epoch(0)
        .with_finalized_features(finalized.into())
}
