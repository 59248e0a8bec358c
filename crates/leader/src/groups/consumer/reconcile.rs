//! Reconciliation: the steps of one member towards its target.
//!
//! ```text
//! owner        assigned ─▶ revoking ─▶ reports that it owns the partition no more, leaves, or times out
//! next owner   target only ──────────────────────────────────────────────────────────────────▶ assigned
//! ```
//!
//! A member keeps its epoch while it revokes, so that it can still commit offsets for these partitions.

use std::collections::BTreeMap;

use duolog_record::consumer_group::{ConsumerMember, Partitions};
use duolog_record::group::MemberId;
use duolog_types::TopicPartition;

use super::group::ConsumerGroup;
use crate::groups::event_context::EventContext;

impl ConsumerGroup {
    /// Takes a member's next step and returns its new state. The member sent `sent_epoch`, and `owned` if it reported
    /// its partitions.
    pub(super) fn reconcile(
        &mut self,
        context: &EventContext<'_>,
        id: &MemberId,
        sent_epoch: i32,
        owned: Option<&Partitions>,
    ) -> &ConsumerMember {
        let member = self.member(id).expect("the member was just admitted");
        if let Some(next) = self.next_step(member, owned).filter(|next| next != member) {
            let previous_epoch = if sent_epoch > 0 { sent_epoch } else { member.epoch };
            self.admit(context, ConsumerMember { previous_epoch, ..next });
        }
        self.member(id).expect("the member was just admitted")
    }

    fn next_step(&self, member: &ConsumerMember, owned: Option<&Partitions>) -> Option<ConsumerMember> {
        let may_own = |partitions: &BTreeMap<TopicPartition, i32>| {
            partitions.keys().any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
        };
        if self.is_reconciled(member) || may_own(&member.revoking) {
            return None;
        }
        let (mut assigned, lost): (BTreeMap<_, _>, BTreeMap<_, _>) =
            member.assigned.iter().partition(|(partition, _)| member.target.contains(partition));
        if may_own(&lost) {
            return Some(ConsumerMember { assigned, revoking: lost, ..member.clone() });
        }
        let epoch = self.header.assignment_epoch;
        let is_free =
            |partition: &&TopicPartition| !self.owned().contains(partition) || member.revoking.contains_key(partition);
        assigned.extend(member.target.iter().filter(is_free).map(|partition| (*partition, epoch)));
        Some(ConsumerMember { epoch, assigned, revoking: BTreeMap::new(), ..member.clone() })
    }

    /// Whether the member has exactly its target, in the assignment epoch.
    pub(super) fn is_reconciled(&self, member: &ConsumerMember) -> bool {
        member.epoch == self.header.assignment_epoch
            && member.revoking.is_empty()
            && member.assigned.keys().eq(&member.target)
    }
}
