//! Routing of a consumer group or a transactional id to the broker group that coordinates it.

use duolog_coordinator::groups::GroupError;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, TransactionalId, fnv1a};

use crate::api::ItemResult;
use crate::error::BrokerError;
use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;

/// Longest id of a consumer group: what a Kafka string of any version can hold.
pub(crate) const GROUP_ID_BYTES_MAX: usize = 32_767;

/// The broker group that coordinates a consumer group, once the catalog is initialized.
pub(crate) fn coordinating_group(catalog: &MetadataImage, group_id: &str) -> ItemResult<BrokerGroupId> {
    if group_id.len() > GROUP_ID_BYTES_MAX {
        return Err(GroupError::InvalidGroupId.into());
    }

    let broadcasting = consumers::broadcasting(catalog, &GroupId(group_id.to_owned()));
    let name = broadcasting.as_ref().map_or(group_id, |group| &group.0);
    coordinator_of(catalog, name)
}

/// The broker group that coordinates a transactional id, once the catalog is initialized.
pub(crate) fn transaction_coordinator(catalog: &MetadataImage, id: &TransactionalId) -> ItemResult<BrokerGroupId> {
    if id.0.len() > GROUP_ID_BYTES_MAX {
        return Err(BrokerError::InvalidRequest(format!("a transactional id has at most {GROUP_ID_BYTES_MAX} bytes")));
    }
    coordinator_of(catalog, &id.0)
}

fn coordinator_of(catalog: &MetadataImage, name: &str) -> ItemResult<BrokerGroupId> {
    let slot = slot_of(name, catalog.coordinator_slots.len());
    let group = slot.and_then(|slot| catalog.coordinator_slots.get(slot));
    group.copied().ok_or(BrokerError::CoordinatorNotAvailable)
}

/// The slot that a consumer group's id or a topic's name hashes to (FNV-1a); `None` when there are no slots yet.
pub(crate) fn slot_of(name: &str, slots: usize) -> Option<usize> {
    let hash = fnv1a(name.as_bytes());
    let slots = u64::try_from(slots).ok().filter(|slots| *slots > 0)?;
    usize::try_from(hash % slots).ok()
}
