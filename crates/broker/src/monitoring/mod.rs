//! What the services count, and the types of their metrics. `operations/reports` publishes them.

pub mod activity;
pub mod prometheus;
