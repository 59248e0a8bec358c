//! The rules that the gRPC and remoting protocols share.

pub(crate) mod filter;
pub(crate) mod isolation;
pub(crate) mod lite;
pub(crate) mod message;
pub(crate) mod names;
pub(crate) mod pop;
pub(crate) mod quotas;
pub(crate) mod sending;
pub(crate) mod tasks;
pub(crate) mod transaction_checks;

/// Dummy secret for unknown users, so that rejecting them takes the same time.
pub(crate) const NO_SECRET: &str = "no user has this secret: it has blanks";
