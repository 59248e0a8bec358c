//! The Kafka front end over real brokers in this process.

mod ack_points;
mod administration;
mod apis;
mod authorization;
mod bounds;
mod connections;
mod consumer_groups;
mod fail_over;
mod garbage;
mod groups;
mod in_sync;
mod large_fetches;
mod login;
mod moves;
mod neighbours;
mod offsets_topic;
mod outages;
mod quotas;
mod routing;
mod share_groups;
mod split;
mod support;
mod tiering;
mod topic_changes;
mod topic_defaults;
mod transactions;
