//! Consumer group administration: list, describe and delete groups, and delete committed offsets.

use std::collections::BTreeMap;

use duolog_coordinator::groups::{Event, GroupDescription, GroupListing, OffsetDeleteRequest, ReplyBody};
use duolog_record::group::GroupId;
use duolog_types::TopicPartition;

use super::{coordinator, locate};
use crate::api::{ItemResult, TopicRef};
use crate::error::BrokerError;
use crate::group::GroupCoordinator;

/// The groups that this node coordinates, by broker group and id.
pub(crate) async fn list(service: &GroupCoordinator) -> ItemResult<Vec<GroupListing>> {
    let mut groups = Vec::new();
    for (_, coordinator) in service.shards.iter() {
        match coordinator.inspect(|machine| machine.list().collect::<Vec<_>>()).await {
            Ok(listed) => groups.extend(listed),
            Err(BrokerError::NotCoordinator) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(groups)
}

/// Describes a group; `None` if it does not exist.
pub(crate) async fn describe(service: &GroupCoordinator, group: GroupId) -> ItemResult<Option<GroupDescription>> {
    coordinator(service, &group)?.inspect(move |machine| machine.describe(&group)).await
}

/// Deletes a group and its committed offsets. Returns once the deletion is committed.
pub(crate) async fn delete(service: &GroupCoordinator, group: GroupId) -> ItemResult<()> {
    let coordinator = coordinator(service, &group)?;
    match coordinator.send_event(|reply_to| Event::Delete { reply_to, group }).await? {
        ReplyBody::Delete(result) => Ok(result?),
        other => unreachable!("expected a DeleteGroups response, found {other:?}"),
    }
}

/// Deletes committed offsets of topics that no member subscribes to; one result per partition, in order.
pub(crate) async fn delete_offsets(
    service: &GroupCoordinator,
    group: GroupId,
    partitions: Vec<(TopicRef, i32)>,
) -> ItemResult<Vec<ItemResult<()>>> {
    let coordinator = coordinator(service, &group)?;
    let located: Vec<ItemResult<TopicPartition>> =
        partitions.iter().map(|(topic, number)| Ok(locate(service, topic, *number)?.partition)).collect();
    let catalog = service.metadata.catalog();
    let named: BTreeMap<TopicPartition, String> =
        located.iter().flatten().filter_map(|at| Some((*at, catalog.by_id(at.topic)?.row.name.clone()))).collect();
    let request = OffsetDeleteRequest { group, partitions: named.into_iter().map(|(at, name)| (name, at)).collect() };
    let results = match coordinator.send_event(|reply_to| Event::DeleteOffsets { reply_to, request }).await? {
        ReplyBody::DeleteOffsets(results) => results?.into_iter().collect::<BTreeMap<_, _>>(),
        other => unreachable!("expected an OffsetDelete response, found {other:?}"),
    };
    let result_of = |location: ItemResult<TopicPartition>| {
        let location = location?;
        // The topic was deleted in between.
        let unknown = || BrokerError::UnknownTopicId(location.topic);
        Ok((*results.get(&location).ok_or_else(unknown)?)?)
    };
    Ok(located.into_iter().map(result_of).collect())
}
