//! Authentication and authorization of requests.

pub(crate) mod access;
pub(crate) mod permissions;
