//! Record batches and log entries.

mod batches;
mod common;
mod entries;
mod group_records;
mod hidden_entries;
mod kafka_protocol;
mod validation;
