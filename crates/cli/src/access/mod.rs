//! The commands for users, ACLs, quotas and certificates.

pub(crate) mod acl;
pub(crate) mod cert;
pub(crate) mod quota;
pub(crate) mod user;
