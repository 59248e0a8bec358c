//! Truncation of committed offsets. After a loss that the topic's mode allows, a committed offset may point past lost
//! records, and a consumer starting there would skip new ones. An offset is therefore compared with the partition
//! leader's log before it is first returned in a partition term, and whenever it may be lost.
//!
//! Only leader epochs prove a loss: the commit names an epoch that has ended, and that epoch ends before the offset. A commit without an
//! epoch counts as one of the lost epochs if it is older than a rebuild of the partition's broker group. Every other
//! offset is returned as it was committed, also one beyond the log end. The consumer then gets OFFSET_OUT_OF_RANGE, as in Kafka.

use duolog_raft::group::proposals::ProposeError;
use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::command::{Command, GroupCommand, OffsetTruncation};
use duolog_state::rows::TopicRow;
use duolog_state::{Response, StateError, TableReader, reader};
use duolog_types::{LeaderEpoch, Offset, Term, TopicPartition};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::offset_fetch::HostedOffset;
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::partition::leader_query::{Leader, LeaderQuery, ask_hosts};
use crate::replica::term::LeaderTerm;
use crate::replica::{PARK_MAX, Replica};

/// Validates unchecked offsets and replaces those that get truncated.
pub(super) async fn check(
    service: &GroupCoordinator,
    term: &LeaderTerm,
    group: &GroupId,
    found: &mut [HostedOffset],
) -> ItemResult<()> {
    let deadline = Instant::now() + PARK_MAX;
    let mut unchecked: Vec<&mut HostedOffset> = Vec::new();
    for offset in found {
        // A consumer may commit, after the check, an offset that it read before the loss.
        let (partition_term, may_be_lost) = match service.replicas.voter(offset.host) {
            Some(hosting) => {
                let tables = hosting.tables();
                let term = hosting.leadership().term;
                let loss = check_hosted(&*tables, offset.partition)
                    .and_then(|()| Ok(beyond_end(&*tables, offset.partition, &offset.committed, term)?));
                match loss {
                    // The child of a split decides.
                    Err(BrokerError::NotLeader { .. }) => (term, true),
                    loss => (term, loss?.is_some()),
                }
            }
            None => {
                let (term, _) = service.replicas.cluster.leader_of(offset.host);
                (term, ended_epoch(&offset.committed, term.leader_epoch()).is_some())
            }
        };
        if may_be_lost || !term.groups.checked.contains(group, offset.partition, partition_term) {
            unchecked.push(offset);
        }
    }
    let partitions: Vec<_> = unchecked.iter().map(|of| of.partition).collect();
    let committed: Vec<_> =
        unchecked.iter().map(|of| CommittedOffset { metadata: String::new(), ..of.committed }).collect();
    let query =
        |indexes: &[usize]| FindLosses(indexes.iter().map(|at| (partitions[*at], committed[*at].clone())).collect());
    let responses = ask_hosts(&service.replicas, &service.metadata, &partitions, &query, deadline).await;
    for (indexes, found) in responses {
        let (partition_term, losses) = found.map_err(|_| BrokerError::CoordinatorLoading)?;
        for (at, loss) in indexes.into_iter().zip(losses) {
            let offset = &mut *unchecked[at];
            if let Some((to, to_leader_epoch)) = loss {
                let truncation = OffsetTruncation {
                    group: group.clone(),
                    partition: offset.partition,
                    from: offset.committed.offset,
                    from_leader_epoch: offset.committed.leader_epoch,
                    to,
                    to_leader_epoch: to_leader_epoch.filter(|_| !offset.committed.is_copied()),
                };
                offset.committed = truncate_offset(term, truncation).await?;
            }
            term.groups.checked.insert(group, offset.partition, partition_term);
        }
    }
    Ok(())
}

/// Returns the leader's term, and [`beyond_end`] for each offset.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FindLosses(Vec<(TopicPartition, CommittedOffset)>);

impl LeaderQuery for FindLosses {
    const NAME: &'static str = "groups.find_losses";
    type Response = (Term, Vec<Option<(Offset, Option<LeaderEpoch>)>>);

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let tables = leader.replica.tables();
        let mut losses = Vec::new();
        for (partition, committed) in self.0 {
            check_hosted(&*tables, partition)?;
            losses.push(beyond_end(&*tables, partition, &committed, leader.term.number)?);
        }
        Ok((leader.term.number, losses))
    }
}

/// A topic that is deleted here but still in the coordinator's catalog may have been recreated: wait for the catalog.
fn check_hosted(tables: &dyn TableReader, partition: TopicPartition) -> ItemResult<()> {
    if reader::partition_row(tables, partition)?.is_some() {
        return Ok(());
    }
    match reader::hosted_topic(tables, partition.topic)? {
        Some(TopicRow::Deleted { .. }) => Err(BrokerError::CoordinatorLoading),
        Some(TopicRow::Live { .. }) | None => Ok(()),
    }
}

/// The offset at which the partition leader resumes a RocketMQ group. Never beyond the log end.
pub(crate) fn resume_offset(
    replica: &Replica,
    partition: TopicPartition,
    committed: &CommittedOffset,
) -> ItemResult<Offset> {
    let epoch = replica.leadership().term.leader_epoch();
    let (_, log_end) = replica.ends(partition)?.ok_or_else(|| replica.not_leader())?;
    let current = reader::CurrentEpoch { epoch, log_end };
    let beyond = compare(&*replica.tables(), partition, committed, current)?;
    Ok(beyond.map_or(committed.offset, |(to, _)| to).min(log_end))
}

/// The epoch of a commit, if it can prove a loss. The current epoch has lost nothing. A newer one is compared in its own term.
fn ended_epoch(committed: &CommittedOffset, current: LeaderEpoch) -> Option<LeaderEpoch> {
    committed.leader_epoch.filter(|epoch| *epoch < current && !committed.is_epoch_stale)
}

/// The epoch of the first rebuild of a broker group after a commit.
pub(super) fn later_rebuild(
    tables: &dyn TableReader,
    committed: &CommittedOffset,
) -> Result<Option<LeaderEpoch>, StateError> {
    let later = reader::rebuilds(tables)?.into_iter().find(|rebuild| committed.commit_timestamp < rebuild.at);
    Ok(later.map(|rebuild| rebuild.term.leader_epoch()))
}

/// The offset to truncate to, with the leader epoch of the preceding record; `None` if the offset is valid.
fn beyond_end(
    tables: &dyn TableReader,
    partition: TopicPartition,
    committed: &CommittedOffset,
    term: Term,
) -> Result<Option<(Offset, Option<LeaderEpoch>)>, StateError> {
    // A group that does not know the partition yet has lost nothing of it, unless it was rebuilt without it.
    let log_end = match reader::log_end(tables, partition)? {
        Some(log_end) => log_end,
        None if later_rebuild(tables, committed)?.is_some() => Offset(0),
        None => return Ok(None),
    };
    compare(tables, partition, committed, reader::CurrentEpoch { epoch: term.leader_epoch(), log_end })
}

fn compare(
    tables: &dyn TableReader,
    partition: TopicPartition,
    committed: &CommittedOffset,
    current: reader::CurrentEpoch,
) -> Result<Option<(Offset, Option<LeaderEpoch>)>, StateError> {
    let rebuild = later_rebuild(tables, committed)?;
    let Some(epoch) = ended_epoch(committed, current.epoch).or(rebuild) else { return Ok(None) };
    let end = reader::epoch_end_offset(tables, partition, epoch, current)?.map(|end| end.end_offset);
    let Some(to) = end.filter(|end| *end < committed.offset) else { return Ok(None) };
    let before = if to > Offset(0) { reader::epoch_of(tables, partition, Offset(to.0 - 1))? } else { None };
    Ok(Some((to, before)))
}

/// Proposes the truncation and returns the resulting offset, which a concurrent commit may have changed.
async fn truncate_offset(term: &LeaderTerm, truncation: OffsetTruncation) -> ItemResult<CommittedOffset> {
    let group = truncation.group.clone();
    let partition = truncation.partition;
    match term.propose(&Command::Groups(GroupCommand::TruncateOffset(truncation))).await {
        Ok(Response::Ok) => _ = term.replica.counters.truncated_offsets.inc(),
        Ok(_) => {}
        Err(ProposeError::NotLeader { .. }) => return Err(BrokerError::NotCoordinator),
        Err(ProposeError::Unknown(_)) => return Err(BrokerError::CoordinatorNotAvailable),
    }
    let tables = term.replica.tables();
    reader::committed_offset(&*tables, &group, partition)?.ok_or(BrokerError::CoordinatorNotAvailable)
}

#[cfg(test)]
mod tests {
    //! A partition with records 0 to 9 in term 1 and 10 to 14 in term 3. Its broker group was rebuilt in between, at time 1.

    use duolog_record::BatchBuilder;
    use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader};
    use duolog_state::EntryKind;
    use duolog_state::command::PartitionCommand;
    use duolog_state::run::RunBarrier;
    use duolog_state::{AppliedEntry, Machine, MemoryTables};
    use duolog_types::{Durability, FeatureLevel, LogIndex, TimestampMs, TopicConfig, TopicId};

    use super::*;
    use crate::group::epoch_check::is_stale;
    use crate::replica::term::groups::{CheckedOffsets, EpochBound};

    const TP: TopicPartition = TopicPartition { topic: TopicId([3; 16]), partition: 0 };

    fn batch_of_term(term: u64, base_offset: i64, records: usize) -> [(Term, EntryKind, bytes::Bytes); 2] {
        let term = Term(term);
        let run = 0;
        let mut batch = BatchBuilder::new();
        for _ in 0..records {
            batch.push(TimestampMs(1), None, Some(b"value")).unwrap();
        }
        let mut entry = EntryBuilder::new(EntryHeader { run_term: term, run, number: 0 });
        let durability = Durability::default();
        let base_offset = Offset(base_offset);
        let meta = BatchMeta { partition: TP, base_offset, durability, flags: 0, log_append_time: None };
        entry.push(meta, &batch.build().unwrap());
        let barrier = (term, EntryKind::RunBarrier, RunBarrier { term, run }.encode(FeatureLevel::LATEST));
        [barrier, (term, EntryKind::Batches, entry.finish())]
    }

    fn tables() -> MemoryTables {
        let upsert = Command::Partitions(PartitionCommand::UpsertTopic {
            topic_id: TP.topic,
            catalog_version: 1,
            partitions: vec![0],
            config: TopicConfig::default(),
        });
        let mut entries = vec![(Term(1), EntryKind::Command, upsert.encode(FeatureLevel::LATEST))];
        entries.extend(batch_of_term(1, 0, 10));
        entries.push((Term(2), EntryKind::Command, Command::Rebuild(TimestampMs(1)).encode(FeatureLevel::LATEST)));
        entries.extend(batch_of_term(3, 10, 5));
        let log: Vec<_> = (0..)
            .map(LogIndex)
            .zip(entries)
            .map(|(index, (term, kind, body))| AppliedEntry { index, term, kind, body })
            .collect();
        let mut machine = Machine::open(MemoryTables::new()).unwrap();
        machine.apply(&log).unwrap();
        machine.tables().clone()
    }

    #[test]
    fn offset_is_truncated_to_epoch_end() {
        let tables = tables();
        assert_eq!(reader::log_end(&tables, TP).unwrap(), Some(Offset(15)));
        for (offset, epoch, expected) in [
            (10, Some(1), None),
            (11, Some(1), Some((10, Some(1)))),
            // Everything of term 2 is lost.
            (12, Some(2), Some((10, Some(1)))),
            (15, Some(3), None),
            (16, Some(3), Some((15, Some(3)))),
            // The leader has written nothing of term 4 yet.
            (15, Some(4), None),
            (16, Some(4), None),
            // Only a newer leader can check this.
            (99, Some(5), None),
            (5, Some(0), None),
            (15, None, None),
            (16, None, None),
        ] {
            let committed = CommittedOffset {
                leader_epoch: epoch.map(LeaderEpoch),
                is_epoch_stale: epoch == Some(0),
                ..CommittedOffset::new(Offset(offset), String::new(), TimestampMs(1))
            };
            let found = beyond_end(&tables, TP, &committed, Term(4)).unwrap();
            let expected = expected.map(|(to, epoch): (i64, Option<i32>)| (Offset(to), epoch.map(LeaderEpoch)));
            assert_eq!(found, expected, "offset {offset}, epoch {epoch:?}");
            let elsewhere = TopicPartition { partition: 1, ..TP };
            assert_eq!(beyond_end(&tables, elsewhere, &committed, Term(4)).unwrap(), None);
        }
    }

    #[test]
    fn offset_from_before_a_rebuild_is_truncated_without_an_epoch() {
        let tables = tables();
        let unknown = TopicPartition { partition: 1, ..TP };
        for (partition, offset, expected) in
            [(TP, 10, None), (TP, 12, Some(10)), (TP, 99, Some(10)), (unknown, 3, Some(0))]
        {
            let committed = CommittedOffset::new(Offset(offset), String::new(), TimestampMs(0));
            let found = beyond_end(&tables, partition, &committed, Term(4)).unwrap();
            assert_eq!(found.map(|(to, _)| to.0), expected, "offset {offset}");
        }
    }

    #[test]
    fn epoch_older_than_preceding_record_is_stale() {
        let tables = tables();
        for (offset, epoch, is_credible) in [
            (10, 1, true),
            (11, 1, false),
            (11, 2, false),
            (11, 3, true),
            // A consumer that starts at the log end commits this.
            (15, 4, true),
            // The preceding record is missing or unknown.
            (0, 1, true),
            (i64::MIN, 1, true),
            (0, 0, false),
            (5, 0, false),
        ] {
            let epoch = LeaderEpoch(epoch);
            let found = is_stale(Offset(offset), epoch, EpochBound::read(&tables, TP, epoch).ok());
            assert_eq!(found, Some(!is_credible), "offset {offset}, epoch {epoch:?}");
        }
    }

    #[test]
    fn check_is_valid_per_group_and_partition_term() {
        let checked = CheckedOffsets::default();
        let group = GroupId("g".into());
        let other = GroupId("h".into());
        checked.insert(&group, TP, Term(7));
        assert!(checked.contains(&group, TP, Term(7)));
        assert!(!checked.contains(&group, TP, Term(8)));
        assert!(!checked.contains(&other, TP, Term(7)));
    }
}
