//! The handlers of `/api/v1`, one file per resource. `duolog_admin_api` has their types.

mod acls;
pub(super) mod backups;
mod balancer;
mod cluster;
mod data;
mod diagnostics;
mod durability;
mod events;
mod expiry;
mod links;
pub(super) mod losses;
mod node_settings;
mod nodes;
mod quotas;
mod recovery;
mod session;
mod transactions;
mod upgrade;
mod usage;
mod users;

use axum::http::header;
use axum::response::IntoResponse;

use super::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Open, route!(openapi));
    session::add(routes);
    cluster::add(routes);
    events::add(routes);
    nodes::add(routes);
    node_settings::add(routes);
    balancer::add(routes);
    recovery::add(routes);
    upgrade::add(routes);
    backups::add(routes);
    links::add(routes);
    diagnostics::add(routes);
    durability::add(routes);
    losses::add(routes);
    expiry::add(routes);
    usage::add(routes);
    data::add(routes);
    transactions::add(routes);
    users::add(routes);
    acls::add(routes);
    quotas::add(routes);
}

/// This document.
#[utoipa::path(get, path = "/openapi.json", responses((status = 200, body = Object)))]
async fn openapi() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], super::openapi())
}
