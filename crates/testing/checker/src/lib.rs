//! The history of a test run and its checkers. The chaos tests and the simulation share them.
//!
//! A workload acts on [`decisions`], records a [`history`] with a [`recorder`], and stops when its [`ledger`] is empty.
//! [`reach`] finds which nodes a fault cuts off. [`check`] finds the violated guarantees, and uses no clock and no IO.

pub mod check;
pub mod database;
pub mod decisions;
pub mod history;
pub mod ledger;
pub mod reach;
pub mod recorder;
pub mod text;
