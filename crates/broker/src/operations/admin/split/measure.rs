//! The size and the write rate of each partition that a split can move, as the group's leader finds them.

use std::time::Duration;

use duolog_cluster::admin::AdminError;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, TopicPartition};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::halves::{Load, Loads};
use crate::clock::deadline;
use crate::error::ItemResult;
use crate::metadata::image::MetadataImage;
use crate::partition::leader_query::{self, Leader, LeaderQuery};
use crate::replica::manager::ReplicaManager;
use crate::replica::{Replica, disk_read};
use crate::send::light_admission;

const SAMPLE_TIME: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(8);

/// The partitions that can change their group. Those of the offsets topic stay with their coordinators.
pub(super) fn movable(catalog: &MetadataImage) -> Vec<(BrokerGroupId, TopicPartition)> {
    let mut movable = Vec::new();
    for topic in catalog.topics().filter(|topic| !topic.is_offsets_topic()) {
        let hosts = topic.row.partitions.iter().zip(0_u32..);
        movable.extend(hosts.map(|(group, partition)| (*group, TopicPartition { topic: topic.id, partition })));
    }
    movable
}

/// `None` if the group has a light message queue. Such a queue indexes any of its partitions, so they must stay together.
pub(super) async fn measure(replicas: &ReplicaManager, group: BrokerGroupId) -> Result<Option<Loads>, AdminError> {
    let loads = leader_query::ask(replicas, group, MeasurePartitions, deadline(TIMEOUT)).await;
    loads.map_err(|error| AdminError::Unavailable(format!("cannot measure broker group {group}: {error}")))
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MeasurePartitions;

impl LeaderQuery for MeasurePartitions {
    const NAME: &'static str = "admin.measure_partitions";
    type Response = Option<Loads>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Option<Loads>> {
        let replica = &*leader.replica;
        let started_at = Instant::now();
        let hosted = movable(&leader.partitions.metadata.catalog());
        let before = disk_read::cold(|| positions(replica, hosted)).await?;
        sleep(SAMPLE_TIME).await;
        if light_admission::has_queues(leader).await? {
            return Ok(None);
        }
        disk_read::cold(|| loads_since(replica, before, started_at.elapsed())).await.map(Some)
    }
}

/// The bytes that were ever appended to each of these partitions that the replica hosts.
fn positions(
    replica: &Replica,
    hosted: Vec<(BrokerGroupId, TopicPartition)>,
) -> ItemResult<Vec<(TopicPartition, u64)>> {
    let tables = replica.unchecked_tables();
    let mut positions = Vec::new();
    for (_, partition) in hosted.into_iter().filter(|(group, _)| *group == replica.id()) {
        positions.extend(reader::tail(&*tables, partition)?.map(|tail| (partition, tail.position_bytes)));
    }
    Ok(positions)
}

fn loads_since(replica: &Replica, before: Vec<(TopicPartition, u64)>, elapsed: Duration) -> ItemResult<Loads> {
    let tables = replica.unchecked_tables();
    let mut loads = Loads::new();
    for (partition, position_bytes) in before {
        let Some(tail) = reader::tail(&*tables, partition)? else { continue };
        let bytes = reader::partition_size_bytes(&*tables, partition)?.unwrap_or(0);
        let bytes_per_second =
            (tail.position_bytes.saturating_sub(position_bytes) as f64 / elapsed.as_secs_f64()) as u64;
        loads.insert(partition, Load { partitions: 1, bytes, bytes_per_second });
    }
    Ok(loads)
}
