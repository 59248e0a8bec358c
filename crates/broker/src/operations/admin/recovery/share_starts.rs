//! The starts of share groups that a rebuilt partition has lost. They are set during the recovery, because the consumers may return
//! only after an operator has released it.

use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::TopicPartition;
use serde::{Deserialize, Serialize};

use super::STEP_LIMIT;
use crate::clock::deadline;
use crate::delivery::queue::lost_start::latest_start;
use crate::delivery::share::progress;
use crate::error::{BrokerError, ItemResult};
use crate::operations::Operations;
use crate::partition::leader_query::{Leader, LeaderQuery, ask, ask_hosts};
use crate::replica::disk_read;

/// Gives each share group a start in the rebuilt partitions that its coordinator has assigned.
pub(super) async fn repair(operations: &Operations) -> ItemResult<()> {
    let replicas = &operations.replicas;
    for coordinator in operations.metadata().coordinating_groups() {
        for (group, mut partitions) in ask(replicas, coordinator, ListAssigned, deadline(STEP_LIMIT)).await? {
            partitions.retain(|partition| operations.metadata().host_of(*partition).is_ok());
            let query =
                |indexes: &[usize]| SetLostStarts(group.clone(), indexes.iter().map(|at| partitions[*at]).collect());
            let responses = ask_hosts(replicas, operations.metadata(), &partitions, &query, deadline(STEP_LIMIT)).await;
            responses.into_iter().try_for_each(|(_, response)| response)?;
        }
    }
    Ok(())
}

/// Returns the share groups of a coordinator, each with the partitions that it was assigned.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListAssigned;

impl LeaderQuery for ListAssigned {
    const NAME: &'static str = "recovery.list_assigned_shares";
    type Response = Vec<(GroupId, Vec<TopicPartition>)>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let mut assigned = Vec::new();
        for group in disk_read::cold(|| reader::consumer_groups(&*leader.replica.tables())).await? {
            let Some(share) = group.header.share else { continue };
            let topics = share.partitions.iter();
            let partitions =
                topics.flat_map(|(&topic, all)| all.iter().map(move |&partition| TopicPartition { topic, partition }));
            assigned.push((group.header.group, partitions.collect()));
        }
        Ok(assigned)
    }
}

/// Sets the start of a share group in those of these partitions that were rebuilt without one.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SetLostStarts(GroupId, Vec<TopicPartition>);

impl LeaderQuery for SetLostStarts {
    const NAME: &'static str = "recovery.set_lost_starts";
    type Response = ();

    async fn read(self, leader: &Leader<'_>) -> ItemResult<()> {
        let Self(group, partitions) = self;
        let configured = leader.partitions.metadata.share_config(&group).start;
        for partition in partitions {
            let Some(latest) = latest_start(&leader.partitions.replicas, &leader.replica, partition)? else { continue };
            // A partition that the survivor lacked may not be created yet.
            leader.replica.ends(partition)?.ok_or(BrokerError::LeaderNotAvailable)?;
            let handle = progress::open(&leader.term, &group, partition).await?;
            if handle.lock().await.pop.has_start() {
                continue;
            }
            let start = leader.partitions.reader_by_id(partition)?.share_start(configured).await?;
            let mut queue = handle.lock().await;
            queue.pop.start_at(start.min(latest));
            let update = queue.pop.share_update(leader.replica.clock().now());
            let commit = leader.term.update_queue(&queue, update);
            drop(queue);
            commit.wait().await?;
        }
        Ok(())
    }
}
