//! Administration APIs for topics, configs and the cluster.

mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod configs;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod elect_leaders;
mod incremental_alter_configs;
mod link_keys;
mod list_config_resources;
mod list_partition_reassignments;
mod mutations;
