//! OffsetFetch: reads the applied state and checks for log truncation.

use duolog_record::group::{CommittedOffset, GroupId};
use duolog_state::{TableReader, reader};
use duolog_types::{BrokerGroupId, TopicPartition};
use futures_util::future::BoxFuture;

use super::{coordinator, locate, offset_truncation};
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::metadata::image::TopicRef;

/// A partition's committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffset {
    /// The topic as requested, or by name if all topics were requested.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// `None` when there is none.
    pub committed: Option<CommittedOffset>,
    /// Whether an open transaction commits another offset (KIP-447).
    pub is_unstable: bool,
}

/// A committed offset, and the broker group that holds its partition.
pub(super) struct HostedOffset {
    pub(super) partition: TopicPartition,
    pub(super) host: BrokerGroupId,
    pub(super) committed: CommittedOffset,
}

/// Fails if the group has offsets for a partition that the local catalog lacks: a new or recreated topic, or added
/// partitions, committed through another coordinator. Reporting "no committed offset" would reset the consumer to the
/// start or the end.
fn check_catalog(service: &GroupCoordinator, tables: &dyn TableReader, group: &GroupId) -> ItemResult<()> {
    let catalog = service.metadata.catalog();
    let system = service.replicas.system().tables();
    for (partition, committed) in reader::committed_offsets(tables, group)? {
        let is_known = match catalog.by_id(partition.topic) {
            Some(topic) => (partition.partition as usize) < topic.row.partitions.len(),
            None => reader::deleted_topic(&*system, partition.topic)?.is_some(),
        };
        // A rebuilt catalog may have lost the partition.
        if !is_known && offset_truncation::later_rebuild(&*system, &committed)?.is_none() {
            return Err(BrokerError::CoordinatorLoading);
        }
    }
    Ok(())
}

impl GroupCoordinator {
    /// Committed offsets of partitions, in order; `None` means all, by topic and partition.
    pub fn fetch_offsets(
        &self,
        group: GroupId,
        requested: Option<Vec<(TopicRef, i32)>>,
    ) -> BoxFuture<'_, ItemResult<Vec<GroupOffset>>> {
        Box::pin(async move {
            let term = coordinator(self, &group)?.replica.coordinator_term().await?;
            let tables = term.replica.tables();
            let all = requested.is_none();
            let requested = match requested {
                Some(requested) => requested,
                None => reader::committed_offsets(&*tables, &group)?
                    .into_keys()
                    .map(|at| (TopicRef::Id(at.topic), at.partition.cast_signed()))
                    .collect(),
            };
            let mut responses = Vec::with_capacity(requested.len());
            let mut found = Vec::new();
            let mut is_short = false;
            for (topic, partition) in requested {
                let location = match locate(self, &topic, partition) {
                    Ok(location) => location,
                    Err(BrokerError::CoordinatorLoading) => return Err(BrokerError::CoordinatorLoading),
                    // The topic was deleted.
                    Err(_) if all => {
                        is_short = true;
                        continue;
                    }
                    // As in Kafka, nothing is committed for a partition that does not exist.
                    Err(_) => {
                        responses.push((GroupOffset { topic, partition, committed: None, is_unstable: false }, None));
                        continue;
                    }
                };
                // Read first: the end of a transaction replaces the pending offset with the committed one.
                let is_unstable = !reader::pending_offsets(&*tables, &group, location.partition)?.is_empty();
                let committed = reader::committed_offset(&*tables, &group, location.partition)?;
                let index = committed.map(|committed| {
                    found.push(HostedOffset { partition: location.partition, host: location.group, committed });
                    found.len() - 1
                });
                let topic = if all { TopicRef::Name(location.topic.row.name.clone()) } else { topic };
                responses.push((GroupOffset { topic, partition, committed: None, is_unstable }, index));
            }
            if is_short || responses.iter().any(|(_, committed)| committed.is_none()) {
                check_catalog(self, &*tables, &group)?;
            }
            offset_truncation::check(self, &term, &group, &mut found).await?;
            let filled = responses.into_iter().map(|(response, index)| GroupOffset {
                committed: index.map(|index| found[index].committed.clone()),
                ..response
            });
            Ok(filled.collect())
        })
    }
}
