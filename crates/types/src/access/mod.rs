//! Access control for both protocols: users, Kafka-style access control lists (ACLs) and their evaluation.

mod acl;
mod decide;
mod session;
mod user;

pub use acl::{Acl, AclFilter, AclOperation, AclPatternFilter, AclPermission, AclResourceType, PatternType};
pub use decide::is_allowed;
pub use session::{Action, Principal, Session};
pub use user::{AccessError, Secret, User, UserStatus, UserType, check_user_name};
