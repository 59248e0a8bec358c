//! APIs that producers and consumers use to write and read partitions.

mod fetch;
mod fetch_response;
mod init_producer_id;
mod list_offsets;
mod metadata;
mod offset_for_leader_epoch;
mod produce;
mod produce_legacy;
