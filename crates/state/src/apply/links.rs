//! Applies the commands of cluster links.
//!
//! Invariants: the link of every mirror exists. A mirror is fenced before it is promoted, and never goes back.

use duolog_types::link::{LINKS_MAX, Link, Mirror, Promotion};
use duolog_types::{TopicId, TopicPartition};

use super::catalog_version::bump_version;
use super::context::Context;
use crate::command::{LinkCommand, Response};
use crate::event::CatalogChange;
use crate::rows::{CatalogTopic, MirrorRow, MirrorStop};
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys, reader};

pub(super) fn apply(context: &mut Context<'_>, command: LinkCommand) -> Result<Response, StateError> {
    match command {
        LinkCommand::Put(link) => put(context, *link),
        LinkCommand::Delete(name) => delete(context, &name),
        LinkCommand::FenceAll(topics) => fence_all(context, topics),
        LinkCommand::Promote(id, promotion) => promote(context, id, &promotion),
        LinkCommand::MarkDiverged { link, topic } => mark_diverged(context, &link, &topic),
    }
}

fn put(context: &mut Context<'_>, link: Link) -> Result<Response, StateError> {
    let links = reader::links(&context.tables)?;
    let stored = links.iter().find(|stored| stored.name == link.name);
    let found = stored.map_or(0, |stored| stored.version);
    if stored == Some(&Link { version: found, ..link.clone() }) {
        return Ok(Response::TopicChanged { version: found });
    }
    if found != link.version {
        return Ok(Response::VersionConflict { found, expected: link.version });
    }
    if stored.is_none() && links.len() >= LINKS_MAX {
        return Ok(Response::Invalid(format!("a cluster has at most {LINKS_MAX} links: delete one")));
    }
    let version = bump_version(context, CatalogChange::Access)?;
    context.put(TableId::Catalog, keys::links::link(&link.name), &Link { version, ..link });
    Ok(Response::TopicChanged { version })
}

fn delete(context: &mut Context<'_>, name: &str) -> Result<Response, StateError> {
    let mut topics = reader::topics(&context.tables)?.into_iter().map(|(_, topic)| topic);
    if let Some(topic) = topics.find(|topic| topic.config.mirror().is_some_and(|mirror| mirror.link == name)) {
        return Ok(Response::Invalid(format!(
            "link {name} still has mirror topics, such as {}: promote them, or delete them with --delete-topics",
            topic.name
        )));
    }
    let promotions = keys::links::promotions(name);
    context.delete_rows(TableId::Catalog, promotions.start, promotions.end)?;
    context.tables.delete(TableId::Catalog, keys::links::link(name));
    Ok(Response::TopicChanged { version: bump_version(context, CatalogChange::Access)? })
}

/// Checks all topics before it changes one.
fn fence_all(context: &mut Context<'_>, topics: Vec<(TopicId, Option<u64>)>) -> Result<Response, StateError> {
    let mut version = 0;
    let mut unfenced = Vec::new();
    for (id, expected) in topics {
        let Some(topic) = reader::topic_by_id(&context.tables, id)? else { return Ok(Response::NoSuchTopic) };
        version = version.max(topic.version);
        let Some(mirror) = topic.config.mirror().filter(|mirror| !mirror.is_fenced) else { continue };
        if let Some(expected) = expected.filter(|expected| *expected != topic.version) {
            return Ok(Response::VersionConflict { found: topic.version, expected });
        }
        unfenced.push((id, topic, mirror));
    }
    for (id, topic, mirror) in unfenced {
        version = set_mirror(context, id, topic, Some(Mirror { is_fenced: true, ..mirror }))?;
    }
    Ok(Response::TopicChanged { version })
}

fn promote(context: &mut Context<'_>, id: TopicId, promotion: &Promotion) -> Result<Response, StateError> {
    let Some(topic) = reader::topic_by_id(&context.tables, id)? else { return Ok(Response::NoSuchTopic) };
    let Some(mirror) = topic.config.mirror() else { return Ok(Response::TopicChanged { version: topic.version }) };
    if !mirror.is_fenced {
        return Ok(Response::Invalid(format!("mirror topic {} is not fenced", topic.name)));
    }
    context.put(TableId::Catalog, keys::links::promotion(&mirror.link, &topic.name), promotion);
    Ok(Response::TopicChanged { version: set_mirror(context, id, topic, None)? })
}

fn mark_diverged(context: &mut Context<'_>, link: &str, topic: &str) -> Result<Response, StateError> {
    let key = keys::links::promotion(link, topic);
    if let Some(promotion) = reader::get::<Promotion>(&context.tables, TableId::Catalog, &key)? {
        context.put(TableId::Catalog, key, &Promotion { has_diverged: true, ..promotion });
    }
    Ok(Response::TopicChanged { version: bump_version(context, CatalogChange::Access)? })
}

/// Returns the topic's new version.
fn set_mirror(
    context: &mut Context<'_>,
    id: TopicId,
    topic: CatalogTopic,
    mirror: Option<Mirror>,
) -> Result<u64, StateError> {
    let version = bump_version(context, CatalogChange::Topic(id))?;
    let topic = CatalogTopic { config: topic.config.with_mirror(mirror), version, ..topic };
    context.put(TableId::Catalog, keys::catalog_topic(id), &topic);
    Ok(version)
}

/// Whether a link may create a mirror. Its proposer may have missed a pause, a deletion or a promotion.
pub(super) fn may_create(tables: &dyn TableReader, link: &str, topic: &str) -> Result<bool, StateError> {
    let stored: Option<Link> = reader::get(tables, TableId::Catalog, &keys::links::link(link))?;
    let is_promoted = tables.get(TableId::Catalog, &keys::links::promotion(link, topic))?.is_some();
    Ok(stored.is_some_and(|link| !link.is_paused) && !is_promoted)
}

pub(super) fn put_row(context: &mut Context<'_>, tp: TopicPartition, row: &MirrorRow) -> Result<Response, StateError> {
    let tables = &context.tables;
    if reader::hosted_mirror(tables, tp.topic)?.is_none() || reader::partition_row(tables, tp)?.is_none() {
        return Ok(Response::NoSuchTopic);
    }
    // A verification stops a partition while a fetch may be in flight.
    if matches!(reader::mirror_row(tables, tp)?, Some(MirrorRow { stop: Some(MirrorStop::Diverged(_)), .. })) {
        return Ok(Response::Unchanged);
    }
    context.put(TableId::Topics, keys::links::mirror(tp), row);
    Ok(Response::Ok)
}

/// Deletes the rows of a mirror that is promoted or deleted.
pub(super) fn delete_rows(context: &mut Context<'_>, topic: TopicId) -> Result<(), StateError> {
    let [from, end] = [0, u32::MAX].map(|partition| keys::links::mirror(TopicPartition { topic, partition }));
    context.delete_rows(TableId::Topics, from, end)
}
