//! Access control for both protocols: users, Kafka-style access control lists (ACLs) and their evaluation.

mod acl;
mod decide;
mod user;

pub use acl::{Acl, AclFilter, AclOperation, AclPatternFilter, AclPermission, AclResourceType, PatternType};
pub use decide::{Access, is_allowed};
pub use user::{AccessError, Secret, User, UserStatus, UserType, check_user_name};
