//! What a node reports: its metrics, and the overviews of partitions and consumer groups.

pub(crate) mod exposure;
pub(crate) mod group_overview;
pub(crate) mod log_status;
pub(crate) mod metrics;
pub(crate) mod progress;
pub(crate) mod ranges;
pub(crate) mod sampler;
pub(crate) mod watermark_sampler;
