//! The pause of expiry.

use axum::http::StatusCode;
use duolog_admin_api::{self as api, AlterExpiry, Expiry};
use duolog_broker::{Overdue, OverdueKind};
use duolog_types::AclOperation::{Alter, Describe};
use duolog_types::Action;

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::ApiResult;
use crate::extract::Json;
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(describe_expiry));
    routes.api(Permission::Cluster(Alter), route!(alter_expiry));
}

/// Whether expiry is paused, and what is overdue in the topics and groups that the user may describe.
#[utoipa::path(get, path = "/cluster/expiry", responses((status = 200, body = Expiry)))]
async fn describe_expiry(node: NodeHandles, caller: Caller) -> ApiResult<Json<Expiry>> {
    let Overdue { mut counts, mut warnings } = node.broker.operations().overdue().await?;
    let total = counts.len();
    counts.retain(|(kind, name), _| match kind {
        OverdueKind::Offsets => caller.may(Action::on_group(Describe, name)),
        OverdueKind::Object => true,
        _ => caller.may(Action::on_topic(Describe, name)),
    });
    if counts.len() < total {
        warnings.push("more is overdue in topics or groups on which the user lacks DESCRIBE".to_owned());
    }
    let overdue = counts.into_iter().map(|((kind, name), count)| {
        let kind = match kind {
            OverdueKind::Records => api::OverdueKind::Records,
            OverdueKind::Offsets => api::OverdueKind::Offsets,
            OverdueKind::LiteTopics => api::OverdueKind::LiteTopics,
            OverdueKind::HalfMessages => api::OverdueKind::HalfMessages,
            OverdueKind::Object => api::OverdueKind::Object,
        };
        api::Overdue { kind, name, count }
    });
    Ok(Json(Expiry { paused: node.broker.operations().is_expiry_paused(), overdue: overdue.collect(), warnings }))
}

/// Pauses or resumes all expiry by time. It is idempotent.
#[utoipa::path(patch, path = "/cluster/expiry", request_body = AlterExpiry, responses((status = 204)))]
async fn alter_expiry(node: NodeHandles, caller: Caller, Json(body): Json<AlterExpiry>) -> ApiResult<StatusCode> {
    node.broker.operations().set_expiry_paused(body.paused).await?;
    caller.changed(format!("{} expiry", if body.paused { "paused" } else { "resumed" }));
    Ok(StatusCode::NO_CONTENT)
}
