//! The RocksDB tables.

mod kill;
mod store;
