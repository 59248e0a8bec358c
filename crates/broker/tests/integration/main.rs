//! Integration tests of the broker API, without a front end.

mod bucket;
mod cold_reads;
mod common;
mod compaction;
mod corruption;
mod deferred;
mod fetch;
mod groups;
mod leader_terms;
mod offsets;
mod pop;
mod produce;
mod queues;
mod quotas;
mod races;
mod remote_groups;
mod replicas;
mod resets;
mod statistics;
mod switches;
mod tiered_reads;
mod tiered_uploads;
mod topic_defaults;
mod topic_restore;
mod topics;
mod transactions;
