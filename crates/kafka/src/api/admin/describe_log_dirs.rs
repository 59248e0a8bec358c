//! DescribeLogDirs (35), versions 1–4: the data directory and partition sizes (KIP-113). Disk capacity and free space
//! from version 4 (KIP-827).

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::Ranges;
use duolog_broker::api::PartitionSize;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{string, topic_name};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for DescribeLogDirsRequest {
    // Version 5 adds cordoned directories, and is not implemented.
    const SUPPORTED: Versions = 1..=4;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[field(
            "topics",
            Kind::Structs(&[field("topic", Kind::String), field("partitions", Kind::Array(&INT32))]),
        )],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeLogDirsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        if let Err(error) = server.authorize(context, Action::on_cluster(AclOperation::Describe)) {
            // Before version 3, clients read a response without directories as a denial.
            let code = server.failure(&error).code;
            return DescribeLogDirsResponse::default().with_error_code(if version >= 3 { code } else { 0 });
        }
        let dir = match server.broker.partitions().log_dir() {
            Ok(dir) => dir,
            Err(error) => {
                let code = server.failure(&error).code;
                let response = DescribeLogDirsResult::default().with_error_code(code);
                return DescribeLogDirsResponse::default().with_results(vec![response]);
            }
        };
        // Null means all topics.
        let requested: Option<BTreeSet<(String, i32)>> = request.topics.map(|topics| {
            let named = topics.iter().flat_map(|t| t.partitions.iter().map(|p| (t.topic.to_string(), *p)));
            named.collect()
        });
        let is_requested = |partition: &PartitionSize| {
            requested.as_ref().is_none_or(|requested| requested.contains(&(partition.topic.clone(), index(partition))))
        };
        let partitions: Vec<&PartitionSize> =
            dir.partitions.iter().filter(|partition| is_requested(partition)).collect();
        let lagging = partitions.iter().filter(|partition| partition.lagging_end.is_some());
        let mut lagging: Vec<String> = lagging.map(|partition| partition.topic.clone()).collect();
        lagging.dedup();
        let ranges = if lagging.is_empty() {
            Ranges::default()
        } else {
            server.broker.operations().ranges(Some(lagging), false).await
        };
        let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
        for partition in partitions {
            topics.entry(partition.topic.clone()).or_default().push(described(partition, &ranges));
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            DescribeLogDirsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        let response = DescribeLogDirsResult::default().with_log_dir(string(dir.path)).with_topics(topics.collect());
        let response = match version {
            4.. => response.with_total_bytes(signed(dir.total_bytes)).with_usable_bytes(signed(dir.usable_bytes)),
            _ => response,
        };
        DescribeLogDirsResponse::default().with_results(vec![response])
    }
}

/// A replica that is not in sync reports its distance to the leader's high watermark, or −1 if no leader responds. Replicas never
/// move between directories, so there is no future replica.
fn described(partition: &PartitionSize, ranges: &Ranges) -> DescribeLogDirsPartition {
    let lag = partition.lagging_end.map_or(0, |end| {
        ranges.get(&partition.topic, partition.partition).map_or(-1, |range| (range.end - end.0).max(0))
    });
    DescribeLogDirsPartition::default()
        .with_partition_index(index(partition))
        .with_partition_size(signed(partition.size_bytes))
        .with_offset_lag(lag)
}

fn index(partition: &PartitionSize) -> i32 {
    i32::try_from(partition.partition).unwrap_or(i32::MAX)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
