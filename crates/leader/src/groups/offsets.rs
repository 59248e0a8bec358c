//! OffsetCommit and OffsetDelete. This module validates and proposes changes; the replicated state stores the offsets.

use duolog_record::consumer_group::ConsumerMember;
use duolog_record::group::{CommittedOffset, MemberId, OffsetCommit};
use duolog_types::{TimestampMs, TopicPartition};

use super::classic::{ClassicGroup, Phase};
use super::consumer::ConsumerGroup;
use super::error::GroupError;
use super::event::{OffsetCommitRequest, OffsetDeleteRequest, RequestId};
use super::event_context::{EventContext, GroupChange, OffsetResults, Purpose, ReplyBody};
use super::group::Group;

impl Group {
    pub fn commit_offsets(
        &mut self,
        context: &mut EventContext<'_>,
        reply_to: RequestId,
        request: OffsetCommitRequest,
    ) {
        if let Err(error) = self.check_commit(&request) {
            return context.reply(reply_to, ReplyBody::CommitOffsets(Err(error)));
        }
        if let Self::Classic(group) = self
            && let Some(member) = request.member_id.as_ref().and_then(|id| group.members.get_mut(id))
        {
            member.renew(context);
        }
        let transaction = request.transaction;
        let (results, offsets) = split_by_size(request, context.config.offset_metadata_bytes_max);
        if offsets.is_empty() {
            return context.reply(reply_to, ReplyBody::CommitOffsets(Ok(results)));
        }
        let commit = OffsetCommit { group: self.id().clone(), offsets };
        let command = match transaction {
            Some((producer_id, number)) => GroupChange::PendingOffsets { producer_id, number, commit },
            None => GroupChange::Offsets(commit),
        };
        context.propose(self.id(), command, Purpose::Offsets { reply_to, results });
    }

    pub fn delete_offsets(
        &mut self,
        context: &mut EventContext<'_>,
        reply_to: RequestId,
        request: OffsetDeleteRequest,
    ) {
        if let Err(error) = self.check_delete_offsets() {
            return context.reply(reply_to, ReplyBody::DeleteOffsets(Err(error)));
        }
        let subscription = self.subscription(context.catalog);
        let check = |topic: &str| match subscription.includes(topic) {
            true => Err(GroupError::GroupSubscribedToTopic),
            false => Ok(()),
        };
        let results: OffsetResults = request.partitions.iter().map(|(topic, at)| (*at, check(topic))).collect();
        let partitions: Vec<TopicPartition> =
            results.iter().filter(|(_, result)| result.is_ok()).map(|(partition, _)| *partition).collect();
        if partitions.is_empty() {
            return context.reply(reply_to, ReplyBody::DeleteOffsets(Ok(results)));
        }
        let command = GroupChange::DeleteOffsets { group: self.id().clone(), partitions };
        context.propose(self.id(), command, Purpose::DeleteOffsets { reply_to, results });
    }

    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        match self {
            Self::Classic(group) => group.check_delete_offsets(),
            Self::Consumer(group) if group.is_dead() => Err(GroupError::GroupIdNotFound),
            Self::Consumer(_) => Ok(()),
        }
    }

    fn check_commit(&self, request: &OffsetCommitRequest) -> Result<(), GroupError> {
        match self {
            Self::Classic(group) => group.check_commit(request),
            Self::Consumer(group) => group.check_commit(request),
        }
    }
}

impl OffsetCommitRequest {
    fn names_no_member(&self) -> bool {
        self.generation < 0 && self.member_id.is_none() && self.instance_id.is_none()
    }
}

/// Only a transaction may commit to a group with members without naming one. Producers before KIP-447 cannot name one.
fn check_without_member(request: &OffsetCommitRequest) -> Result<(), GroupError> {
    request.transaction.map(drop).ok_or(GroupError::UnknownMemberId)
}

impl ClassicGroup {
    /// The subscriptions of non-consumer members are unknown, so their offsets cannot be deleted.
    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        match self.phase {
            Phase::Dead => Err(GroupError::GroupIdNotFound),
            Phase::Empty => Ok(()),
            Phase::PreparingRebalance | Phase::CompletingRebalance | Phase::Stable if self.is_of_consumers() => Ok(()),
            Phase::PreparingRebalance | Phase::CompletingRebalance | Phase::Stable => Err(GroupError::NonEmptyGroup),
        }
    }

    fn check_commit(&self, request: &OffsetCommitRequest) -> Result<(), GroupError> {
        if self.phase == Phase::Dead {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        // A consumer without group management, or an administrator, may commit to a group that has no members.
        if request.generation < 0 && self.phase == Phase::Empty {
            return Ok(());
        }
        if request.names_no_member() {
            return check_without_member(request);
        }
        let member = request.member_id.clone().unwrap_or_default();
        self.check_member(&member, request.instance_id.as_ref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        // The member is in the new generation and has released its old partitions, so it must sync first.
        if self.phase == Phase::CompletingRebalance && request.transaction.is_none() {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }
}

impl ConsumerGroup {
    fn check_commit(&self, request: &OffsetCommitRequest) -> Result<(), GroupError> {
        if self.is_dead() {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        // A consumer without group management, or an administrator, may commit to a group that has no members.
        if request.generation < 0 && self.members().len() == 0 {
            return Ok(());
        }
        if request.names_no_member() {
            return check_without_member(request);
        }
        let member = request.member_id.as_ref().and_then(|id| self.member(id)).ok_or(GroupError::UnknownMemberId)?;
        if member.classic.is_some() {
            return check_epoch(member, request.generation);
        }
        if !request.supports_member_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        // An older epoch is good for the partitions that the member has owned since that epoch (KIP-1251).
        let is_owned_since = |partition| {
            let since = member.assigned.get(partition).or_else(|| member.revoking.get(partition));
            since.is_some_and(|since| (*since..member.epoch).contains(&request.generation))
        };
        if request.partitions.iter().all(|commit| is_owned_since(&commit.partition)) {
            return Ok(());
        }
        check_epoch(member, request.generation)
    }

    /// Checks the member that an OffsetFetch names.
    pub fn check_fetch(&self, member: &MemberId, epoch: i32) -> Result<(), GroupError> {
        check_epoch(self.member(member).ok_or(GroupError::UnknownMemberId)?, epoch)
    }
}

fn check_epoch(member: &ConsumerMember, epoch: i32) -> Result<(), GroupError> {
    match member.classic {
        _ if epoch == member.epoch => Ok(()),
        Some(_) => Err(GroupError::IllegalGeneration),
        None => Err(GroupError::StaleMemberEpoch),
    }
}

/// Returns the result per partition, assuming that the commit succeeds, and the offsets to commit.
fn split_by_size(
    request: OffsetCommitRequest,
    bytes_max: usize,
) -> (OffsetResults, Vec<(TopicPartition, CommittedOffset)>) {
    let mut results = Vec::new();
    let mut offsets = Vec::new();
    for commit in request.partitions {
        if commit.metadata.encode_utf16().count() > bytes_max {
            results.push((commit.partition, Err(GroupError::OffsetMetadataTooLarge)));
            continue;
        }
        results.push((commit.partition, Ok(())));
        let committed = CommittedOffset {
            offset: commit.offset,
            leader_epoch: commit.leader_epoch,
            is_epoch_stale: commit.is_epoch_stale,
            metadata: commit.metadata,
            commit_timestamp: request.commit_timestamp,
            expire_timestamp: request.retention_ms.map(|ms| TimestampMs(request.commit_timestamp.0.saturating_add(ms))),
        };
        offsets.push((commit.partition, committed));
    }
    (results, offsets)
}
