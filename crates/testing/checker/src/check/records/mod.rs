//! Properties of the records of partitions.

pub mod acked_offset;
pub mod dense;
pub mod duplicates;
pub mod high_watermark;
pub mod lost;
pub mod order;
pub mod read_order;
pub mod stable_reads;
