//! The event history: each node records what it sees, and readers merge (ADR 0102). `duolog_types::events` has the events.
//!
//! ```text
//!  apply, monitors ─▶ EventHistory ─▶ bounded queue ─▶ events/CATEGORY.log ─▶ Selection per node ─▶ Timeline
//! ```
#![warn(missing_docs)]

mod files;
mod history;
mod selection;
#[cfg(test)]
mod tests;

pub use history::{EventHistory, read_directory};
pub use selection::{Selection, Timeline};
