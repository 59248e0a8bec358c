//! The HTTP requests and responses about users, shared by the server and the commands. No response contains a secret.

use duolog_types::{Secret, UserStatus, UserType};
use serde::{Deserialize, Serialize};

use crate::durability::report::NodeHttp;

/// `GET /users`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserReport {
    /// The responding node.
    pub node_id: u64,
    /// All nodes of its config whose HTTP port is known.
    pub nodes: Vec<NodeHttp>,
    /// Sorted by name.
    pub users: Vec<UserRow>,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRow {
    /// Its name: the access key.
    pub name: String,
    /// Whether ACLs apply to it.
    #[serde(rename = "type")]
    pub user_type: UserType,
    /// Whether it can authenticate.
    pub status: UserStatus,
    /// How many ACLs name it.
    pub acls: usize,
}

/// `POST /users/{name}/create` and `/alter`: the fields to set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// The secret; a new user must have one.
    pub secret: Option<Secret>,
    /// Whether ACLs apply to it. A new user defaults to normal.
    #[serde(rename = "type")]
    pub user_type: Option<UserType>,
    /// Whether it can authenticate. A new user defaults to enabled.
    pub status: Option<UserStatus>,
}
