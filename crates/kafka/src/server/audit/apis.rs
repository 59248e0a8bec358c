//! The values and results of each administrative API. `3=70` is a partition with its offset or its replicas.

use duolog_security::audit::{Change, Text};
use kafka_protocol::messages::{self, BrokerId};

use super::{Audited, Results};
use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::request_context::RequestContext;

const CONFIG_OPERATIONS: [&str; 4] = ["set", "delete", "append", "subtract"];

impl Audited for messages::CreateTopicsRequest {
    fn values(&self, values: &mut Text) {
        if self.validate_only {
            return;
        }
        for topic in &self.topics {
            values.field("topic", topic.name.as_str());
            values.field("partitions", topic.num_partitions);
            values.field("replication_factor", topic.replication_factor);
            for partition in &topic.assignments {
                values.push(format_args!("{}={:?}", partition.partition_index, nodes(&partition.broker_ids)));
            }
            for config in &topic.configs {
                values.config(&config.name, config.value.as_deref());
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.topics {
            results.add(result.name.as_str(), result.error_code);
        }
    }
}

impl Audited for messages::CreatePartitionsRequest {
    fn values(&self, values: &mut Text) {
        if self.validate_only {
            return;
        }
        for topic in &self.topics {
            values.field("topic", topic.name.as_str());
            values.field("partitions", topic.count);
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.results {
            results.add(result.name.as_str(), result.error_code);
        }
    }
}

impl Audited for messages::DeleteTopicsRequest {
    fn values(&self, values: &mut Text) {
        for name in &self.topic_names {
            values.field("topic", name.as_str());
        }
        for topic in &self.topics {
            match &topic.name {
                Some(name) => values.field("topic", name.as_str()),
                None => values.field("topic_id", topic.topic_id),
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.responses {
            results.add(result.name.as_ref().map_or("topic", |name| name.as_str()), result.error_code);
        }
    }
}

impl Audited for messages::DeleteRecordsRequest {
    fn values(&self, values: &mut Text) {
        for topic in &self.topics {
            values.field("topic", topic.name.as_str());
            for partition in &topic.partitions {
                values.push(format_args!("{}={}", partition.partition_index, partition.offset));
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for topic in &response.topics {
            for partition in &topic.partitions {
                results
                    .add(format_args!("{}-{}", topic.name.as_str(), partition.partition_index), partition.error_code);
            }
        }
    }
}

impl Audited for messages::AlterConfigsRequest {
    fn values(&self, values: &mut Text) {
        if self.validate_only {
            return;
        }
        for resource in &self.resources {
            values.field(resource_type(resource.resource_type), resource.resource_name.as_str());
            for config in &resource.configs {
                values.config(&config.name, config.value.as_deref());
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.responses {
            results.add(&result.resource_name, result.error_code);
        }
    }
}

impl Audited for messages::IncrementalAlterConfigsRequest {
    fn values(&self, values: &mut Text) {
        if self.validate_only {
            return;
        }
        for resource in &self.resources {
            values.field(resource_type(resource.resource_type), resource.resource_name.as_str());
            for config in &resource.configs {
                values.push(CONFIG_OPERATIONS.get(config.config_operation as usize).unwrap_or(&"unknown"));
                values.config(&config.name, config.value.as_deref());
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.responses {
            results.add(&result.resource_name, result.error_code);
        }
    }
}

impl Audited for messages::ElectLeadersRequest {
    fn values(&self, values: &mut Text) {
        values.field("election_type", self.election_type);
        for topic in self.topic_partitions.iter().flatten() {
            values.field("topic", topic.topic.as_str());
            values.field("partitions", &topic.partitions);
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        results.add_request(response.error_code);
        for topic in &response.replica_election_results {
            for partition in &topic.partition_result {
                results.add(format_args!("{}-{}", topic.topic.as_str(), partition.partition_id), partition.error_code);
            }
        }
    }
}

impl Audited for messages::AlterPartitionReassignmentsRequest {
    fn values(&self, values: &mut Text) {
        for topic in &self.topics {
            values.field("topic", topic.name.as_str());
            for partition in &topic.partitions {
                values.push(format_args!(
                    "{}={:?}",
                    partition.partition_index,
                    nodes(partition.replicas.as_deref().unwrap_or_default())
                ));
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        results.add_request(response.error_code);
        for topic in &response.responses {
            for partition in &topic.partitions {
                results
                    .add(format_args!("{}-{}", topic.name.as_str(), partition.partition_index), partition.error_code);
            }
        }
    }
}

impl Audited for messages::DeleteGroupsRequest {
    fn values(&self, values: &mut Text) {
        for group in &self.groups_names {
            values.field("group", group.as_str());
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.results {
            results.add(result.group_id.as_str(), result.error_code);
        }
    }
}

impl Audited for messages::LeaveGroupRequest {
    fn values(&self, values: &mut Text) {
        // A member that leaves by itself knows its id.
        for member in self.members.iter().filter(|member| member.member_id.is_empty()) {
            values.field("group", self.group_id.as_str());
            values.field("instance", member.group_instance_id.as_deref().unwrap_or(""));
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        results.add_request(response.error_code);
        for (index, result) in response.members.iter().enumerate() {
            results.add(index, result.error_code);
        }
    }
}

impl Audited for messages::OffsetCommitRequest {
    /// A tool's reset looks like the commit of a standalone consumer. Only the consumer keeps repeating it.
    fn event(&self, context: &RequestContext, api: &str) -> Option<Change> {
        if self.generation_id_or_member_epoch >= 0 {
            return None;
        }
        Change::recurring(&context.session, api, (self.group_id.as_str(), context.client_id()))
    }

    fn values(&self, values: &mut Text) {
        values.field("group", self.group_id.as_str());
        for topic in &self.topics {
            values.field("topic", topic.name.as_str());
            for partition in &topic.partitions {
                values.push(format_args!("{}={}", partition.partition_index, partition.committed_offset));
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for topic in &response.topics {
            for partition in &topic.partitions {
                results
                    .add(format_args!("{}-{}", topic.name.as_str(), partition.partition_index), partition.error_code);
            }
        }
    }
}

impl Audited for messages::OffsetDeleteRequest {
    fn values(&self, values: &mut Text) {
        values.field("group", self.group_id.as_str());
        for topic in &self.topics {
            values.field("topic", topic.name.as_str());
            for partition in &topic.partitions {
                values.push(partition.partition_index);
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        results.add_request(response.error_code);
        for topic in &response.topics {
            for partition in &topic.partitions {
                results
                    .add(format_args!("{}-{}", topic.name.as_str(), partition.partition_index), partition.error_code);
            }
        }
    }
}

impl Audited for messages::AlterShareGroupOffsetsRequest {
    fn values(&self, values: &mut Text) {
        values.field("group", self.group_id.as_str());
        for topic in &self.topics {
            values.field("topic", topic.topic_name.as_str());
            for partition in &topic.partitions {
                values.push(format_args!("{}={}", partition.partition_index, partition.start_offset));
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        results.add_request(response.error_code);
        for topic in &response.responses {
            for partition in &topic.partitions {
                results.add(
                    format_args!("{}-{}", topic.topic_name.as_str(), partition.partition_index),
                    partition.error_code,
                );
            }
        }
    }
}

impl Audited for messages::DeleteShareGroupOffsetsRequest {
    fn values(&self, values: &mut Text) {
        values.field("group", self.group_id.as_str());
        for topic in &self.topics {
            values.field("topic", topic.topic_name.as_str());
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        results.add_request(response.error_code);
        for result in &response.responses {
            results.add(result.topic_name.as_str(), result.error_code);
        }
    }
}

impl Audited for messages::WriteTxnMarkersRequest {
    fn values(&self, values: &mut Text) {
        for marker in &self.markers {
            values.field("producer_id", marker.producer_id.0);
            values.field("commit", marker.transaction_result);
            for topic in &marker.topics {
                values.field("topic", topic.name.as_str());
                values.field("partitions", &topic.partition_indexes);
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for marker in &response.markers {
            for topic in &marker.topics {
                for partition in &topic.partitions {
                    results.add(
                        format_args!("{}-{}", topic.name.as_str(), partition.partition_index),
                        partition.error_code,
                    );
                }
            }
        }
    }
}

impl Audited for messages::CreateAclsRequest {
    fn values(&self, values: &mut Text) {
        for acl in &self.creations {
            values.field("principal", acl.principal.as_str());
            values.field("host", acl.host.as_str());
            values.field("resource_type", acl.resource_type);
            values.field("resource", acl.resource_name.as_str());
            values.field("pattern", acl.resource_pattern_type);
            values.field("operation", acl.operation);
            values.field("permission", acl.permission_type);
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for (index, result) in response.results.iter().enumerate() {
            results.add(index, result.error_code);
        }
    }
}

impl Audited for messages::DeleteAclsRequest {
    fn values(&self, values: &mut Text) {
        for acl in &self.filters {
            values.field("principal", acl.principal_filter.as_deref().unwrap_or("(any)"));
            values.field("host", acl.host_filter.as_deref().unwrap_or("(any)"));
            values.field("resource_type", acl.resource_type_filter);
            values.field("resource", acl.resource_name_filter.as_deref().unwrap_or("(any)"));
            values.field("pattern", acl.pattern_type_filter);
            values.field("operation", acl.operation);
            values.field("permission", acl.permission_type);
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for (index, result) in response.filter_results.iter().enumerate() {
            results.add(index, result.error_code);
        }
    }
}

impl Audited for messages::AlterClientQuotasRequest {
    fn values(&self, values: &mut Text) {
        if self.validate_only {
            return;
        }
        for entry in &self.entries {
            for part in &entry.entity {
                values.field(&part.entity_type, part.entity_name.as_deref().unwrap_or("<default>"));
            }
            for operation in &entry.ops {
                if operation.remove {
                    values.field("remove", operation.key.as_str());
                } else {
                    values.field(&operation.key, operation.value);
                }
            }
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for (index, result) in response.entries.iter().enumerate() {
            results.add(index, result.error_code);
        }
    }
}

impl Audited for messages::AlterUserScramCredentialsRequest {
    fn values(&self, values: &mut Text) {
        for user in &self.deletions {
            values.field("delete", user.name.as_str());
            values.field("mechanism", user.mechanism);
        }
        for user in &self.upsertions {
            values.field("set", user.name.as_str());
            values.field("mechanism", user.mechanism);
        }
    }

    fn results(response: &Self::Output, results: &mut Results) {
        for result in &response.results {
            results.add(&result.user, result.error_code);
        }
    }
}

fn resource_type(code: i8) -> &'static str {
    match code {
        RESOURCE_TOPIC => "topic",
        RESOURCE_GROUP => "group",
        RESOURCE_BROKER => "broker",
        _ => "resource",
    }
}

fn nodes(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
