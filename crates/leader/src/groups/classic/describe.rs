//! The read-only view for DescribeGroups.

use bytes::Bytes;
use duolog_record::group::{GroupId, InstanceId, MemberId};

use super::group::{ClassicGroup, Phase};

/// A group as DescribeGroups shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group.
    pub group: GroupId,
    /// Its state.
    pub phase: Phase,
    /// Completed rebalances.
    pub generation: i32,
    /// Empty before the first member.
    pub protocol_type: String,
    /// The assignor; empty unless Stable, as in Kafka.
    pub protocol_name: String,
    /// The group leader, which computes assignments.
    pub leader: Option<MemberId>,
    /// Ordered by member id.
    pub members: Vec<MemberDescription>,
}

/// A member as DescribeGroups shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDescription {
    /// Its id.
    pub member_id: MemberId,
    /// Set for a static member.
    pub instance_id: Option<InstanceId>,
    /// Its client id.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// Its subscription; empty unless Stable.
    pub metadata: Bytes,
    /// Its assignment; during a rebalance the previous one, as in Kafka 4.4.0.
    pub assignment: Bytes,
}

impl ClassicGroup {
    pub fn describe(&self) -> GroupDescription {
        let stable = self.phase == Phase::Stable;
        let protocol_name = self.protocol_name.clone().filter(|_| stable).unwrap_or_default();
        let members = self.members.values().map(|m| MemberDescription {
            member_id: m.durable.member_id.clone(),
            instance_id: m.durable.instance_id.clone(),
            client_id: m.durable.client_id.clone(),
            client_host: m.durable.client_host.clone(),
            metadata: if stable { m.metadata(&protocol_name) } else { Bytes::new() },
            assignment: m.durable.assignment.clone(),
        });
        GroupDescription {
            group: self.id.clone(),
            phase: self.phase,
            generation: self.generation,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol_name,
            leader: self.leader.clone(),
        }
    }
}
