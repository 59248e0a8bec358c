//! APIs that producers and consumers use to write and read partitions.

pub(crate) mod fetch;
pub(crate) mod fetch_response;
pub(crate) mod init_producer_id;
pub(crate) mod list_offsets;
pub(crate) mod metadata;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
pub(crate) mod produce_legacy;
