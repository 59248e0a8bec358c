//! Access control for both protocols: users, Kafka-style access control lists (ACLs) and their evaluation.

mod acl;
mod credentials;
mod decide;
mod host;
mod session;
mod user;

pub use acl::{Acl, AclFilter, AclOperation, AclPatternFilter, AclPermission, AclResourceType, PatternType};
pub use credentials::{EncryptedSecret, ScramMechanism, ScramVerifier};
pub use decide::{is_allowed, is_allowed_on_any};
pub use session::{Action, Principal, Session};
pub use user::{AccessError, Password, Secret, User, UserStatus, UserType, check_access_key, check_user_name};
