//! The search for partitions that may need compaction. It reads no row of a partition that is unchanged and not due.

use duolog_leader::compaction::Plan;
use duolog_scheduler::Work;
use duolog_state::{StateError, reader};
use duolog_types::{Offset, Term, TimestampMs, TopicConfig, TopicPartition};

use crate::error::ItemResult;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};

const PARTITIONS_PER_STEP: usize = 256;

/// The compacted partitions of a broker group.
#[derive(Default)]
pub(super) struct Candidates {
    /// The term and the number of topic changes for which `partitions` is valid.
    version: Option<(Term, u64)>,
    partitions: Vec<Candidate>,
}

struct Candidate {
    partition: TopicPartition,
    /// The log start and the log end for which `earliest` is valid.
    offsets: Option<(Offset, Offset)>,
    earliest: TimestampMs,
}

impl Candidates {
    /// The partitions for which a pass may be due.
    pub(super) async fn find(
        &mut self,
        term: &LeaderTerm,
        now: TimestampMs,
    ) -> Result<Vec<TopicPartition>, StateError> {
        let replica = &term.replica;
        let version = Some((term.number, *replica.subscribe_topics().borrow()));
        if self.version != version {
            let compacted = disk_read::cold(|| replica.partitions_with(TopicConfig::compacts)).await?;
            self.partitions =
                compacted.into_iter().map(|partition| Candidate { partition, offsets: None, earliest: now }).collect();
            self.version = version;
        }
        let mut due = Vec::new();
        for candidates in self.partitions.chunks_mut(PARTITIONS_PER_STEP) {
            let check = disk_read::cold(|| {
                for candidate in candidates {
                    // The pass reports an error.
                    if candidate.may_be_due(replica, now).unwrap_or(true) {
                        due.push(candidate.partition);
                    }
                }
            });
            replica.group().scheduler().step(Work::Compaction, check).await;
        }
        Ok(due)
    }

    /// Discards what is known about a partition, because a pass may change it.
    pub(super) fn invalidate(&mut self, partition: TopicPartition) {
        if let Ok(at) = self.partitions.binary_search_by_key(&partition, |candidate| candidate.partition) {
            self.partitions[at].offsets = None;
        }
    }
}

impl Candidate {
    fn may_be_due(&mut self, replica: &Replica, now: TimestampMs) -> ItemResult<bool> {
        let Some((_, log_end)) = replica.ends(self.partition)? else { return Ok(false) };
        let log_start = replica.log_start(self.partition)?;
        if self.offsets != Some((log_start, log_end)) || self.earliest <= now {
            let tables = replica.unchecked_tables();
            // The tables may lag the leader's log end.
            let applied_end = reader::log_end(&*tables, self.partition)?;
            self.earliest = Plan::earliest(&*tables, self.partition)?;
            self.offsets = applied_end.map(|end| (log_start, end));
        }
        Ok(self.earliest <= now)
    }
}
