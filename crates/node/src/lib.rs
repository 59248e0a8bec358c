//! What the replicas of a node share: its identity, its clock, its disk, its tasks, and whether it may vote and lead.
#![warn(missing_docs)]

mod backoff;
mod blocking;
pub mod clock;
pub mod disk_space;
pub mod files;
pub mod fitness;
pub mod generations;
pub mod identity;
mod injected_bugs;
pub mod power_loss_guard;
mod tasks;
mod thread_safe;

pub use backoff::Backoff;
pub use blocking::{allow_threads, allows_threads, blocking};
pub use injected_bugs::{InjectedBugs, start_needless_move};
pub use tasks::Tasks;
pub use thread_safe::ThreadSafe;
