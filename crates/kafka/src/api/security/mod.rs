//! ACL APIs.

pub(crate) mod create_acls;
pub(crate) mod delete_acls;
pub(crate) mod describe_acls;
