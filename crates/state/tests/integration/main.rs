//! Applying log entries to the replicated state.

mod access;
mod apply;
mod expiry;
mod overlay;
mod retention;
mod transactions;
mod transaction_pause;
