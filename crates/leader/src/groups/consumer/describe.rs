//! The read-only view for ConsumerGroupDescribe, ShareGroupDescribe and ListGroups.

use duolog_record::consumer_group::{Assignor, ConsumerMember};

use super::group::ConsumerGroup;

/// The state of a consumer group, with Kafka's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerPhase {
    /// No members.
    Empty,
    /// The target assignment of the group epoch is not computed yet.
    Assigning,
    /// Some member has not reached its target.
    Reconciling,
    /// Every member has its target. A share group is stable whenever it has members.
    Stable,
    /// Being deleted.
    Dead,
}

/// A group as ConsumerGroupDescribe or ShareGroupDescribe shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// Its state.
    pub phase: ConsumerPhase,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The assignor that most members vote for.
    pub assignor: Assignor,
    /// Ordered by member id.
    pub members: Vec<ConsumerMember>,
}

impl ConsumerGroup {
    pub fn phase(&self) -> ConsumerPhase {
        if self.is_dead() {
            ConsumerPhase::Dead
        } else if self.members().len() == 0 {
            ConsumerPhase::Empty
        } else if self.is_share() {
            ConsumerPhase::Stable
        } else if self.header.assignment_epoch < self.header.epoch {
            ConsumerPhase::Assigning
        } else if self.members().all(|member| self.is_reconciled(member)) {
            ConsumerPhase::Stable
        } else {
            ConsumerPhase::Reconciling
        }
    }

    pub fn describe(&self) -> ConsumerGroupDescription {
        ConsumerGroupDescription {
            phase: self.phase(),
            epoch: self.header.epoch,
            assignment_epoch: self.header.assignment_epoch,
            assignor: self.assignor(),
            members: self.members().cloned().collect(),
        }
    }
}
