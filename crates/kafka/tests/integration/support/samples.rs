//! Sample consumer group data of the fake broker.

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::{
    GroupDescription, GroupError, GroupId, GroupListing, InstanceId, ItemResult, MemberDescription, MemberId, Phase,
};

/// Groups named "elsewhere…" have a remote coordinator. The coordinator of "loading" is not ready, and "lost" has none.
pub(super) fn elsewhere(group: &GroupId) -> ItemResult<()> {
    match group.0.as_str() {
        "loading" => Err(BrokerError::CoordinatorLoading),
        "lost" => Err(BrokerError::CoordinatorNotAvailable),
        name if name.starts_with("elsewhere") => Err(BrokerError::NotCoordinator),
        _ => Ok(()),
    }
}

/// Every group is in generation 5.
pub(super) fn check_generation(group: &GroupId, generation: i32) -> ItemResult<()> {
    elsewhere(group)?;
    if generation == 5 { Ok(()) } else { Err(GroupError::IllegalGeneration.into()) }
}

/// Listings of all groups.
pub(super) fn group_listings() -> Vec<GroupListing> {
    let listing = |group: &str, protocol_type: &str, phase| GroupListing {
        group: GroupId(group.to_owned()),
        protocol_type: protocol_type.to_owned(),
        phase,
    };
    vec![listing("g", "consumer", Phase::Stable), listing("offsets", "", Phase::Empty)]
}

/// Description of a group with one member.
pub(super) fn group_description(group: GroupId) -> GroupDescription {
    let member = MemberDescription {
        member_id: MemberId("m-1".to_owned()),
        instance_id: Some(InstanceId("i".to_owned())),
        client_id: "c".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        metadata: Bytes::from_static(b"topics"),
        assignment: Bytes::from_static(b"partitions"),
    };
    GroupDescription {
        group,
        phase: Phase::Stable,
        generation: 5,
        protocol_type: "consumer".to_owned(),
        protocol_name: "range".to_owned(),
        leader: Some(member.member_id.clone()),
        members: vec![member],
    }
}
