//! Record batches and log entries.

mod batches;
mod check_back;
mod codec_cost;
mod common;
mod compaction;
mod consumer_protocol;
mod deferred_entries;
mod entries;
mod group_records;
mod kafka_protocol;
mod mirror;
mod validation;
