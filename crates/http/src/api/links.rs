//! Cluster links. A link creates topics and ACLs and makes the nodes connect to any address, so every route needs an administrator.
//! Responses and log lines never contain a secret.

use std::time::Duration;

use duolog_admin_api::{
    AlterLink, Assessment, CreateLink, DeleteLink, DeletedLink, HealthStatus, LinkList, LinkSource, LinkStatus,
    LinkView, MirrorState, Problem, PromoteTopics, Promotions, Verified, VerifyPartition,
};
use duolog_types::AclOperation::Alter;
use duolog_types::Action;
use serde_json::{Value, json};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::ApiResult;
use crate::extract::{Json, Name, Path, Query, SecretJson};
use crate::routes::{Permission, Routes, route};

/// It fits the CA bundle of an operating system.
const SETTINGS_BYTES_MAX: usize = 512 << 10;
/// How long the cluster's health waits for the links.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::InHandler("ALTER on the cluster"), route!(list));
    routes.api(Permission::Cluster(Alter), route!(create));
    routes.api(Permission::InHandler("ALTER on the cluster"), route!(describe));
    routes.api(Permission::Cluster(Alter), route!(alter));
    routes.api(Permission::Cluster(Alter), route!(delete));
    routes.api(Permission::Cluster(Alter), route!(verify));
    routes.api(Permission::Cluster(Alter), route!(promote));
}

/// Lists the links, without their topics.
#[utoipa::path(get, path = "/links", responses((status = 200, body = LinkList)))]
async fn list(node: NodeHandles, caller: Caller) -> ApiResult<Json<LinkList>> {
    authorize_poll(&caller)?;
    Ok(Json(LinkList { links: node.links.list().await? }))
}

/// Assesses a source and creates a link to it. It may take a minute.
#[utoipa::path(post, path = "/links", request_body = CreateLink, responses((status = 200, body = Assessment)))]
async fn create(
    node: NodeHandles,
    caller: Caller,
    SecretJson(mut body): SecretJson<CreateLink, SETTINGS_BYTES_MAX>,
) -> ApiResult<Json<Assessment>> {
    // A dry run connects to the source, so it is audited too.
    caller.add_body(json!({ "name": body.name, "dry_run": body.dry_run, "settings": without_secrets(&body.settings) }));
    remove_keys_from_certificates(&mut body.settings);
    let _open = caller.keep_open();
    Ok(Json(node.links.create(body).await?))
}

/// The progress of a link, its topics and their partitions.
#[utoipa::path(get, path = "/links/{name}", responses((status = 200, body = LinkStatus)))]
async fn describe(node: NodeHandles, caller: Caller, Path(Name(name)): Path<Name>) -> ApiResult<Json<LinkStatus>> {
    authorize_poll(&caller)?;
    Ok(Json(node.links.status(name).await?))
}

/// Changes, pauses or resumes a link.
#[utoipa::path(patch, path = "/links/{name}", request_body = AlterLink, responses((status = 200, body = LinkView)))]
async fn alter(
    node: NodeHandles,
    caller: Caller,
    Path(Name(name)): Path<Name>,
    SecretJson(mut body): SecretJson<AlterLink, SETTINGS_BYTES_MAX>,
) -> ApiResult<Json<LinkView>> {
    caller.add_body(without_secrets(&body));
    remove_keys_from_certificates(&mut body);
    let _open = caller.keep_open();
    Ok(Json(node.links.alter(name, body).await?))
}

/// Deletes a link. Its promoted topics stay. It first checks the source for late writes.
#[utoipa::path(delete, path = "/links/{name}", params(DeleteLink), responses((status = 200, body = DeletedLink)))]
async fn delete(
    node: NodeHandles,
    caller: Caller,
    Path(Name(name)): Path<Name>,
    Query(query): Query<DeleteLink>,
) -> ApiResult<Json<DeletedLink>> {
    caller.add_body(json!(query));
    let _open = caller.keep_open();
    let deleted = node.links.delete(name.clone(), query).await?;
    if !deleted.notes.is_empty() {
        caller.changed(format!("deleted link {name}; {}", deleted.notes.join("; ")));
    }
    Ok(Json(deleted))
}

/// Compares a part of a partition with the source, record by record. A difference stops the partition's mirror.
#[utoipa::path(post, path = "/links/{name}/verify", request_body = VerifyPartition, responses((status = 200, body = Verified)))]
async fn verify(
    node: NodeHandles,
    caller: Caller,
    Path(Name(name)): Path<Name>,
    Json(body): Json<VerifyPartition>,
) -> ApiResult<Json<Verified>> {
    let _open = caller.keep_open();
    let result = node.links.verify(name, body).await;
    caller.set_preview(!result.as_ref().is_ok_and(|verified| verified.difference_count > 0));
    Ok(Json(result?))
}

/// Turns mirrors into ordinary topics. A planned promotion takes all of them or none. It may take a minute.
#[utoipa::path(post, path = "/links/{name}/promote", request_body = PromoteTopics, responses((status = 200, body = Promotions)))]
async fn promote(
    node: NodeHandles,
    caller: Caller,
    Path(Name(name)): Path<Name>,
    Json(body): Json<PromoteTopics>,
) -> ApiResult<Json<Promotions>> {
    let _open = caller.keep_open();
    let outcome = node.links.promote(name.clone(), body).await?;
    let promoted: Vec<&str> =
        outcome.topics.iter().filter(|result| result.error.is_none()).map(|result| result.topic.as_str()).collect();
    if !promoted.is_empty() {
        let notes: String = outcome.notes.iter().flat_map(|note| ["; ", note]).collect();
        caller.changed(format!("promoted topics of link {name}: {}{notes}", promoted.join(", ")));
    }
    Ok(Json(outcome))
}

/// The links' part of the cluster's health. These are warnings, because a link must not block a rolling restart. They name no
/// topic and no address, because their reader need not be an administrator.
pub(super) async fn warnings(node: &NodeHandles) -> Vec<Problem> {
    if node.broker.mirrors().links().is_empty() {
        return Vec::new();
    }
    let warning = |message: String| Problem { status: HealthStatus::Healthy, message };
    let Ok(Ok(links)) = tokio::time::timeout(HEALTH_TIMEOUT, node.links.list()).await else {
        return vec![warning("the state of the links is unknown: see `duolog link list`".to_owned())];
    };
    let check = |status: LinkStatus| {
        let fact = match status.state {
            MirrorState::Missing => "lacks the mirrors of selected topics",
            MirrorState::Stopped => "has stopped partitions",
            MirrorState::Failing => "is failing",
            _ if !status.problems.is_empty() => "has problems",
            _ => return None,
        };
        Some(warning(format!("link {0} {fact}: see `duolog link status {0}`", status.link.name)))
    };
    links.into_iter().filter_map(check).collect()
}

/// Requires an administrator. Only a denial is audited, because an open console would otherwise fill the audit log.
fn authorize_poll(caller: &Caller) -> ApiResult<()> {
    let action = Action::on_cluster(Alter);
    if caller.may(action) { Ok(()) } else { caller.authorize(action) }
}

/// The settings that a request names, for the audit log.
fn without_secrets(settings: &AlterLink) -> Value {
    let mut shown = json!(AlterLink { source: None, ..settings.clone() });
    if let Some(LinkSource { bootstrap, tls, login }) = &settings.source {
        // An invalid address may be a URL with a password.
        let bootstrap: Vec<&str> = bootstrap.iter().filter_map(|address| address.rsplit('@').next()).collect();
        let username = login.as_ref().map(|login| &login.username);
        shown["source"] = json!({ "bootstrap": bootstrap, "tls": tls.is_some(), "username": username });
    }
    shown.as_object_mut().expect("a struct is an object").retain(|_, value| !value.is_null());
    shown
}

/// A PEM key store of Kafka has the key and the chain in one file, and the catalog does not encrypt certificates.
fn remove_keys_from_certificates(settings: &mut AlterLink) {
    let Some(tls) = settings.source.as_mut().and_then(|source| source.tls.as_mut()) else { return };
    for pem in tls.ca.iter_mut().chain(&mut tls.certificate) {
        let blocks = pem.split("-----BEGIN ").filter(|block| block.starts_with("CERTIFICATE-----"));
        *pem = blocks.flat_map(|block| ["-----BEGIN ", block]).collect();
    }
}
