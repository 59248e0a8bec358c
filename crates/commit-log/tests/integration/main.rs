//! The commit log on real and simulated disks.

mod cold;
mod common;
mod corruption;
mod direct;
mod inspect;
mod log;
mod missing;
mod power_loss;
mod random_operations;
mod repair;
