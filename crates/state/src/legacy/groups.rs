//! The members of KIP-848 groups and share groups. At these levels, a restricted user has no user groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use duolog_record::consumer_group::{
    Assignor, ClassicProtocols, ConsumerGroupHeader, ConsumerGroupUpdate, ConsumerMember, Partitions, RestrictedUser,
};
use duolog_record::group::{InstanceId, MemberId};
use duolog_types::TopicPartition;
use serde::{Deserialize, Serialize};

use super::converted;

#[derive(Serialize, Deserialize)]
struct OldMember {
    id: MemberId,
    instance_id: Option<InstanceId>,
    rack: Option<String>,
    client_id: String,
    client_host: String,
    rebalance_timeout_ms: u32,
    topics: Arc<BTreeSet<String>>,
    regex: Option<String>,
    restricted_user: Option<String>,
    assignor: Option<Assignor>,
    classic: Option<ClassicProtocols>,
    epoch: i32,
    previous_epoch: i32,
    assigned: BTreeMap<TopicPartition, i32>,
    revoking: BTreeMap<TopicPartition, i32>,
    target: Partitions,
}

#[derive(Deserialize)]
pub(super) struct OldGroupUpdate {
    header: ConsumerGroupHeader,
    is_complete: bool,
    members: Vec<OldMember>,
    removed: Vec<MemberId>,
}

impl From<OldGroupUpdate> for ConsumerGroupUpdate {
    fn from(OldGroupUpdate { header, is_complete, members, removed }: OldGroupUpdate) -> Self {
        Self { header, is_complete, members: members.into_iter().map(ConsumerMember::from).collect(), removed }
    }
}

impl From<ConsumerMember> for OldMember {
    fn from(member: ConsumerMember) -> Self {
        Self {
            id: member.id,
            instance_id: member.instance_id,
            rack: member.rack,
            client_id: member.client_id,
            client_host: member.client_host,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            topics: member.topics,
            regex: member.regex,
            restricted_user: member.restricted_user.map(|user| user.name),
            assignor: member.assignor,
            classic: member.classic,
            epoch: member.epoch,
            previous_epoch: member.previous_epoch,
            assigned: member.assigned,
            revoking: member.revoking,
            target: member.target,
        }
    }
}

impl From<OldMember> for ConsumerMember {
    fn from(member: OldMember) -> Self {
        Self {
            id: member.id,
            instance_id: member.instance_id,
            rack: member.rack,
            client_id: member.client_id,
            client_host: member.client_host,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            topics: member.topics,
            regex: member.regex,
            restricted_user: member.restricted_user.map(|name| RestrictedUser { name, user_groups: BTreeSet::new() }),
            assignor: member.assignor,
            classic: member.classic,
            epoch: member.epoch,
            previous_epoch: member.previous_epoch,
            assigned: member.assigned,
            revoking: member.revoking,
            target: member.target,
        }
    }
}

converted!(ConsumerMember => OldMember);
