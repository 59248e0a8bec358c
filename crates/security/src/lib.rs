//! TLS, credentials and the audit log, for every port and for the command line. Libraries do all cryptography.
#![warn(missing_docs)]

pub mod audit;
pub mod tls;
