//! Share groups (KIP-932): their heartbeat, and the reset or deletion of their state in the partitions.
//!
//! A share member is a consumer that never owns a partition. So it has nothing to revoke, and waits for no other member.
//!
//! ```text
//! request ─▶ reset committed ─▶ the driver pushes it ─▶ reset cleared, or group deleted ─▶ response
//!            in the header      to the partitions
//! ```
//!
//! Invariants:
//! - No member is assigned a partition of a reset. Until the reset ends, the group gets no other reset and no new target.
//! - A committed reset is completed, if necessary by a later coordinator.
//! - The header lists a partition before any member learns of it, so a deletion finds it.

use std::sync::Arc;

use duolog_record::consumer_group::{Partitions, ShareHeader, ShareReset};
use duolog_record::group::{GroupId, GroupRecord};
use duolog_types::{Offset, TopicId, TopicPartition};

use super::group::ConsumerGroup;
use super::heartbeat::LEAVE_EPOCH;
use crate::groups::catalog::Catalog;
use crate::groups::error::GroupError;
use crate::groups::event::{ConsumerHeartbeatRequest, RequestId, ShareHeartbeatRequest, ShareOffsetsChange};
use crate::groups::event_context::{EventContext, GroupChange, Purpose, Reply, ReplyBody};

impl ShareHeartbeatRequest {
    /// Validation that needs no group state.
    pub(in crate::groups) fn check(&self) -> Result<(), GroupError> {
        if self.member_epoch < LEAVE_EPOCH {
            return Err(GroupError::InvalidRequest("the member epoch is below -1"));
        }
        if self.member_epoch == 0 && self.topics.as_ref().is_none_or(|topics| topics.is_empty()) {
            return Err(GroupError::InvalidRequest("a joining member must subscribe to a topic"));
        }
        ConsumerHeartbeatRequest::from(self.clone()).check()
    }
}

impl From<ShareHeartbeatRequest> for ConsumerHeartbeatRequest {
    fn from(request: ShareHeartbeatRequest) -> Self {
        let ShareHeartbeatRequest { group, member_id, member_epoch, rack, client_id, client_host, topics } = request;
        let without_partitions =
            Self { rebalance_timeout_ms: Some(0), owned: Some(Partitions::new()), ..Self::default() };
        Self { group, member_id, member_epoch, rack, client_id, client_host, topics, ..without_partitions }
    }
}

impl ConsumerGroup {
    /// A share group that is not stored yet.
    pub fn new_share(id: GroupId, context: &EventContext<'_>) -> Self {
        let mut group = Self::new(id, 1, Vec::new(), context);
        group.header.share = Some(Arc::default());
        group
    }

    pub fn is_share(&self) -> bool {
        self.header.share.is_some()
    }

    /// The partitions in which a share group may have state.
    pub fn share_partitions(&self) -> Option<Partitions> {
        let topics = self.header.share.as_ref()?.partitions.iter();
        let partitions = topics
            .flat_map(|(&topic, numbers)| numbers.iter().map(move |&partition| TopicPartition { topic, partition }));
        Some(partitions.collect())
    }

    pub(super) fn reset(&self) -> Option<&ShareReset> {
        self.header.share.as_ref()?.reset.as_ref()
    }

    fn share_header(&mut self) -> &mut ShareHeader {
        Arc::make_mut(self.header.share.as_mut().expect("only share groups get share requests"))
    }

    /// Lists the partitions of the next target in the header. Those that are new in a known topic are first reset to
    /// offset 0 (KAFKA-20742), because `latest` would skip their first records.
    pub(super) fn prepare_share_target(&mut self, context: &mut EventContext<'_>, partitions: Partitions) {
        let known = &self.share_header().partitions;
        let is_added = |at: &&TopicPartition| known.get(&at.topic).is_some_and(|known| !known.contains(&at.partition));
        let added: Vec<_> = partitions.iter().filter(is_added).map(|at| (*at, Some(Offset(0)))).collect();
        self.add_share_partitions(context.catalog, partitions);
        if !added.is_empty() {
            self.begin_reset(context, added, None);
        }
    }

    /// Lists partitions of the catalog in the header, and drops those of deleted topics.
    fn add_share_partitions(&mut self, catalog: &Catalog, partitions: Partitions) {
        for at in partitions {
            self.share_header().partitions.entry(at.topic).or_default().insert(at.partition);
        }
        if self.knows(catalog) {
            self.header.catalog_version = catalog.version;
            let names = catalog.topic_names();
            self.share_header().partitions.retain(|topic, _| names.contains_key(topic));
        }
    }

    pub fn change_share_offsets(&mut self, context: &mut EventContext<'_>, to: RequestId, change: ShareOffsetsChange) {
        if let Err(error) = self.check_resettable() {
            return context.reply(to, ReplyBody::ShareOffsets(Err(error)));
        }
        let offsets = match change {
            ShareOffsetsChange::Alter(offsets) => {
                self.add_share_partitions(context.catalog, offsets.keys().copied().collect());
                offsets.into_iter().map(|(at, offset)| (at, (offset.0 >= 0).then_some(offset))).collect()
            }
            ShareOffsetsChange::Delete(topics) => self.remove_share_topics(|topic| topics.contains(topic)),
        };
        let body = ReplyBody::ShareOffsets(Ok(offsets.iter().map(|(at, _)| at.topic).collect()));
        self.begin_reset(context, offsets, Some(Reply { to, body }));
    }

    /// Deletes the state in the partitions, and then the group.
    pub fn delete_share_group(&mut self, context: &mut EventContext<'_>, to: RequestId) -> Result<(), GroupError> {
        self.check_resettable()?;
        let offsets = self.remove_share_topics(|_| true);
        self.begin_reset(context, offsets, Some(Reply { to, body: ReplyBody::Delete(Ok(())) }));
        Ok(())
    }

    fn check_resettable(&self) -> Result<(), GroupError> {
        match self.reset() {
            _ if self.members().next().is_some() => Err(GroupError::NonEmptyGroup),
            Some(_) => Err(GroupError::CoordinatorNotAvailable),
            None => Ok(()),
        }
    }

    /// Removes topics from the header, and returns the deletions for their partitions.
    fn remove_share_topics(&mut self, is_removed: impl Fn(&TopicId) -> bool) -> Vec<(TopicPartition, Option<Offset>)> {
        let partitions = self.share_partitions().unwrap_or_default();
        self.share_header().partitions.retain(|topic, _| !is_removed(topic));
        partitions.into_iter().filter(|at| is_removed(&at.topic)).map(|at| (at, None)).collect()
    }

    fn begin_reset(
        &mut self,
        context: &mut EventContext<'_>,
        offsets: Vec<(TopicPartition, Option<Offset>)>,
        reply: Option<Reply>,
    ) {
        context.proposals.state_epoch += 1;
        let deletes_group = matches!(reply, Some(Reply { body: ReplyBody::Delete(_), .. }));
        self.share_header().reset =
            Some(ShareReset { state_epoch: context.proposals.state_epoch, offsets, deletes_group });
        self.push_at = Some(context.now);
        self.reset_reply = reply.map(Box::new);
    }

    /// Hands the reset to the driver, once. The group MUST be committed.
    pub(super) fn push_reset(&mut self, context: &mut EventContext<'_>) {
        if self.push_at.take().is_some() {
            context.out.share_resets.extend(self.reset().map(|reset| (self.id().clone(), reset.clone())));
        }
    }

    /// Completes the reset that all its partitions have applied.
    pub fn reset_pushed(&mut self, context: &mut EventContext<'_>, state_epoch: u64) {
        let Some(reset) = self.reset().filter(|reset| reset.state_epoch == state_epoch) else { return };
        let deletes_group = reset.deletes_group;
        let reply = self.reset_reply.take();
        if deletes_group {
            self.mark_dead().expect("a group does not change while its deletion is pushed");
            let tombstone = GroupChange::Group(GroupRecord::Tombstone(self.id().clone()));
            context.propose(self.id(), tombstone, Purpose::Delete { reply_to: reply.map(|reply| reply.to) });
        } else {
            self.share_header().reset = None;
            if let Some(reply) = reply {
                self.hold(reply.to, reply.body);
            }
        }
    }
}
