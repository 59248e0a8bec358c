//! Reading and filtering the records of a partition. Each file imports only those before it: `sql`, `filter`, `read`.

pub(super) mod filter;
pub(super) mod read;
mod sql;
