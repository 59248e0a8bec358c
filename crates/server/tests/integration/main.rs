//! Integration tests with real `duolog` processes.

mod access;
mod ack_points;
mod acks;
mod addresses;
mod administration;
mod backpressure;
mod backup;
mod bad_input;
mod cleaner;
mod cli;
mod common;
mod corrupt_state;
mod corruption;
mod full_disk;
mod guard;
mod identity;
mod kafka_transactions;
mod login;
mod membership;
mod metrics;
mod missing_files;
mod node_certificates;
mod operators;
mod transaction_checks;
