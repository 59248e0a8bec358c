//! The event history: each node records what it sees, and readers merge. `duolog_types::events` has the events.
//!
//! ```text
//!  apply, monitors ─▶ EventHistory ─▶ bounded queue ─▶ events/CATEGORY.log ─▶ Selection per node ─▶ Timeline
//! ```
//!
//! Commands carry no time, and a replica that catches up applies them late. So the earliest copy of an event wins. A
//! query reads all files of its categories.
#![warn(missing_docs)]

mod files;
mod history;
mod selection;
#[cfg(test)]
mod tests;

pub use history::{EventHistory, read_directory};
pub use selection::{Selection, Timeline};
