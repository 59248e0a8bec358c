//! Users and ACLs: authorization queries and changes. Both are stored in the catalog.
//!
//! The local catalog replica decides. Until it has caught up after a restart, denials are retriable errors.

pub(crate) mod acls;
mod bootstrap_user;
pub(crate) mod users;

pub(crate) use bootstrap_user::{create as create_bootstrap_user, warn_without_administrator};
pub use users::UserEdit;
