//! The operations of an administrator that span services or nodes.

pub(crate) mod expiry;
