//! Applies updates of KIP-848 groups. A group id has rows in the table of at most one protocol.

use duolog_record::consumer_group::ConsumerGroupUpdate;
use duolog_record::group::GroupId;

use super::context::Context;
use crate::command::Response;
use crate::event::StateEvent;
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys};

pub(super) fn update(context: &mut Context<'_>, update: ConsumerGroupUpdate) -> Result<Response, StateError> {
    let group = &update.header.group;
    if update.is_complete {
        context.tables.delete(TableId::Groups, keys::group(group));
        delete(context, group)?;
    }
    context.put(TableId::ConsumerGroups, keys::consumer_group(group), &update.header);
    for id in &update.removed {
        context.tables.delete(TableId::ConsumerGroups, keys::consumer_member(group, id));
    }
    for member in &update.members {
        context.put(TableId::ConsumerGroups, keys::consumer_member(group, &member.id), member);
    }
    context.emit(StateEvent::GroupChanged { group: update.header.group });
    Ok(Response::Ok)
}

/// Deletes the header and the members of a group, if it uses the consumer protocol.
pub(super) fn delete(context: &mut Context<'_>, group: &GroupId) -> Result<(), StateError> {
    let prefix = keys::consumer_group(group);
    if context.tables.get(TableId::ConsumerGroups, &prefix)?.is_some() {
        let end = keys::prefix_end(&prefix).expect("the length before a group id is below 2^15");
        context.tables.delete_range(TableId::ConsumerGroups, prefix, end);
    }
    Ok(())
}
