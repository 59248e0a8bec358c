//! ACL APIs.

mod create_acls;
mod delete_acls;
mod describe_acls;
