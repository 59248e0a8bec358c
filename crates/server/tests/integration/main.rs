//! Integration tests with real `duolog` processes.

mod access;
mod ack_points;
mod acks;
mod administration;
mod backpressure;
mod backup;
mod bad_input;
mod check_backs;
mod cli;
mod common;
mod corruption;
mod damaged_state;
mod full_disk;
mod guard;
mod identity;
mod membership;
mod metrics;
mod missing_files;
mod operators;
