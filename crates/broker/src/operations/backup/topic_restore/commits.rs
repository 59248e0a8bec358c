//! Restores the committed offsets of the consumer groups in the new topic.

use std::collections::BTreeMap;
use std::io;

use duolog_leader::groups::GroupError;
use duolog_node::Backoff;
use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::{TableReader, reader};
use duolog_types::{TopicId, TopicPartition};

use super::RETRY_TIME;
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::replica::term::published::MARK;

/// The number of skipped groups that the report names.
const NAMES_MAX: usize = 64;

/// The commits in one topic of a backup, by group and partition number.
#[derive(Default)]
pub(super) struct OffsetCommits(BTreeMap<GroupId, BTreeMap<u32, CommittedOffset>>);

impl OffsetCommits {
    /// Adds the commits of one broker group. After a split, two may have a group's rows, so the later commit counts.
    pub(super) fn with_state(mut self, tables: &dyn TableReader, topic: TopicId) -> io::Result<Self> {
        for group in reader::groups_with_offsets(tables)? {
            for (at, commit) in reader::committed_offsets(tables, &group)? {
                if at.topic == topic {
                    let known = self.0.entry(group.clone()).or_default();
                    if known.get(&at.partition).is_none_or(|known| known.commit_timestamp < commit.commit_timestamp) {
                        known.insert(at.partition, commit);
                    }
                }
            }
        }
        Ok(self)
    }

    /// Commits them without their leader epochs, which the new topic does not have. Returns the notes of the report.
    pub(super) async fn restore(self, groups: &GroupCoordinator, topic: TopicId) -> ItemResult<Vec<String>> {
        let total = self.0.len();
        let mut skipped = Vec::new();
        for (group, commits) in self.0 {
            match restore_group(groups, &group, topic, commits).await {
                Ok(()) => {}
                Err(BrokerError::Group(
                    GroupError::UnknownMemberId
                    | GroupError::RebalanceInProgress
                    | GroupError::GroupIdNotFound
                    | GroupError::OtherGroupType,
                )) => skipped.push(group.0),
                Err(error) => return Err(error),
            }
        }
        let mut notes =
            vec![format!("consumer groups whose committed offsets were restored: {}", total - skipped.len())];
        if !skipped.is_empty() {
            let names = skipped[..skipped.len().min(NAMES_MAX)].join(", ");
            notes.push(format!(
                "consumer groups that have members, and so got NO offsets: {} ({names}); stop them, and use `duolog group seek`",
                skipped.len()
            ));
        }
        Ok(notes)
    }
}

async fn restore_group(
    groups: &GroupCoordinator,
    group: &GroupId,
    topic: TopicId,
    commits: BTreeMap<u32, CommittedOffset>,
) -> ItemResult<()> {
    let mut by_metadata = BTreeMap::<String, Vec<_>>::new();
    for (partition, commit) in commits {
        // Pop consumers follow only a commit that is not their own, and no pull consumer has a reset to follow.
        let metadata = match commit.redirects() {
            Some(_) => CommittedOffset::PULL_METADATA.to_owned(),
            None if commit.metadata == MARK => String::new(),
            None => commit.metadata,
        };
        by_metadata.entry(metadata).or_default().push((TopicPartition { topic, partition }, commit.offset));
    }
    // Nobody reads the closed topic, so a repeated commit is harmless.
    let is_transient = |error: &BrokerError| error.is_transient() || matches!(error, BrokerError::RequestTimedOut(_));
    for (metadata, offsets) in by_metadata {
        let commit = || groups.reset_with_metadata(group, offsets.clone(), metadata.clone());
        Backoff::until(deadline(RETRY_TIME)).retry(commit, is_transient).await?;
    }
    Ok(())
}
