//! Access control lists.

use axum::response::NoContent;
use duolog_admin_api::{AclList, AclQuery};
use duolog_types::AclOperation::{Alter, Describe};
use duolog_types::{Acl, AclFilter, AclPatternFilter};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Query};
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(list));
    routes.api(Permission::Cluster(Alter), route!(create));
    routes.api(Permission::Cluster(Alter), route!(delete));
}

/// Lists ACLs.
#[utoipa::path(get, path = "/acls", params(AclQuery), responses((status = 200, body = AclList)))]
async fn list(node: NodeHandles, Query(query): Query<AclQuery>) -> ApiResult<Json<AclList>> {
    let AclQuery { resource_type, pattern, name, matching, principal, host, operation, permission } = query;
    let pattern = match (pattern, matching.unwrap_or(false)) {
        (None, false) => AclPatternFilter::Any,
        (None, true) => AclPatternFilter::Match,
        (Some(pattern), false) => AclPatternFilter::Only(pattern),
        (Some(_), true) => return Err(ApiError::invalid("matching includes every pattern: omit pattern or matching")),
    };
    let acls = node
        .broker
        .authorizer()
        .acls(&AclFilter { resource_type, name, pattern, principal, host, operation, permission })
        .await;
    Ok(Json(AclList { acls: acls.into_iter().map(Into::into).collect() }))
}

/// Adds ACLs. If one is invalid, none is added.
#[utoipa::path(post, path = "/acls", request_body = AclList, responses((status = 204)))]
async fn create(node: NodeHandles, caller: Caller, Json(list): Json<AclList>) -> ApiResult<NoContent> {
    let acls: Vec<Acl> = list.acls.into_iter().map(Into::into).collect();
    acls.iter().try_for_each(Acl::check).map_err(ApiError::invalid)?;
    let results = node.broker.controller().create_acls(acls.clone()).await;
    for (acl, _) in acls.iter().zip(&results).filter(|(_, result)| result.is_ok()) {
        caller.changed(format_args!("created the ACL {acl}"));
    }
    results.into_iter().collect::<Result<(), _>>()?;
    Ok(NoContent)
}

/// Deletes exactly these ACLs, and returns those that existed.
#[utoipa::path(post, path = "/acls/delete", request_body = AclList, responses((status = 200, body = AclList)))]
async fn delete(node: NodeHandles, caller: Caller, Json(list): Json<AclList>) -> ApiResult<Json<AclList>> {
    let acls: Vec<Acl> = list.acls.into_iter().map(Into::into).collect();
    let results = node.broker.controller().delete_acls(acls.into_iter().map(AclFilter::from).collect()).await;
    for acl in results.iter().flatten().flatten() {
        caller.changed(format_args!("deleted the ACL {acl}"));
    }
    let deleted = results.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(Json(AclList { acls: deleted.into_iter().flatten().map(Into::into).collect() }))
}
