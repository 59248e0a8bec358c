//! Tests of the Raft rules, named `raft_must_NN_…` after the numbers in `docs/internals/openraft.md`. Three nodes
//! run in virtual time, with real RPCs on a simulated network, and disks that can stall, crash and lose power.
//!
//! Tests wait for conditions instead of sleeping. To show that something does *not* happen, a test waits for events
//! that would have come after it.

mod admin;
mod apply;
mod backup;
mod balance;
mod bootstrap;
mod calls;
mod cleaner;
mod common;
mod configuration;
mod election;
mod fail_over;
mod fitness;
mod full_disk;
mod guard;
mod identity;
mod idle;
mod leader_restore;
mod loss_of_leadership;
mod missing_files;
mod ordering;
mod panics;
mod replicas;
mod reset_streams;
mod rollback;
mod scrub;
mod slow_disk;
mod snapshot;
mod state_recovery;
mod transfers;
