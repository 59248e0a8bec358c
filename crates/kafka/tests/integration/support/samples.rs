//! Sample consumer group data of the fake broker.

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::{
    Assignor, ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, ConsumerMember,
    ConsumerPhase, GroupDescription, GroupError, GroupId, GroupListing, GroupStatus, InstanceId, ItemResult,
    MemberDescription, MemberId, Phase,
};
use duolog_types::{TopicId, TopicPartition};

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
        status: GroupStatus::Classic(phase),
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

/// Confirms the member's partitions in the next epoch.
pub(super) fn consumer_heartbeat(request: ConsumerHeartbeatRequest) -> ItemResult<ConsumerHeartbeatReply> {
    elsewhere(&request.group)?;
    let ConsumerHeartbeatRequest { member_id, member_epoch, owned, .. } = request;
    Ok(ConsumerHeartbeatReply {
        member_id,
        member_epoch: member_epoch + 1,
        heartbeat_interval_ms: 500,
        assignment: owned,
    })
}

/// A group whose member has partition 0 of a topic and waits for partition 1.
pub(super) fn consumer_group(topic: TopicId) -> ConsumerGroupDescription {
    let [first, second] = [0, 1].map(|partition| TopicPartition { topic, partition });
    let member = ConsumerMember {
        epoch: 5,
        assigned: [(first, 4)].into(),
        target: [first, second].into(),
        ..ConsumerMember::default()
    };
    let phase = ConsumerPhase::Reconciling;
    ConsumerGroupDescription { phase, epoch: 5, assignment_epoch: 5, assignor: Assignor::Range, members: vec![member] }
}
