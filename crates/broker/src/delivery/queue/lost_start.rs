//! The start of a group that may have begun to consume in the entries that a rebuild has lost.

use duolog_state::reader::{self, CurrentEpoch};
use duolog_types::{Offset, TopicPartition};

use crate::error::ItemResult;
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;

/// The first offset that a partition has assigned after its rebuild. A group without a start must not begin later.
/// `None` unless the rebuild belongs to a recovery that no operator has released yet.
pub(crate) fn latest_start(
    replicas: &ReplicaManager,
    replica: &Replica,
    partition: TopicPartition,
) -> ItemResult<Option<Offset>> {
    let Some(recovery) = reader::recovery(&*replicas.system().tables())? else { return Ok(None) };
    let tables = replica.tables();
    let rebuild = reader::rebuilds(&*tables)?.into_iter().find(|rebuild| rebuild.term > recovery.after_term);
    let Some(rebuild) = rebuild.filter(|_| !replica.group().injected_bugs().late_share_starts()) else {
        return Ok(None);
    };
    let log_end = reader::log_end(&*tables, partition)?.unwrap_or_default();
    let current = CurrentEpoch { epoch: replica.leadership().term.leader_epoch(), log_end };
    let end = reader::epoch_end_offset(&*tables, partition, rebuild.term.leader_epoch(), current)?;
    let log_start = reader::log_start(&*tables, partition)?;
    Ok(end.map(|end| end.end_offset.max(log_start)))
}
