//! The HTTP requests and responses about users, shared by the server and the commands. No response contains a secret.

use duolog_types::{Password, Secret, UserStatus, UserType};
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
    /// Its name, which is also RocketMQ's access key.
    pub name: String,
    /// Whether ACLs apply to it.
    #[serde(rename = "type")]
    pub user_type: UserType,
    /// Whether it can authenticate.
    pub status: UserStatus,
    /// What it has of `SCRAM-SHA-256`, `SCRAM-SHA-512` and `signing-secret`.
    pub credentials: Vec<String>,
    /// How many ACLs name it.
    pub acls: usize,
}

/// `POST /users/{name}/create` and `/alter`: the fields to set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// The password, for SASL and HTTP.
    pub password: Option<Password>,
    /// The RocketMQ signing secret.
    pub secret: Option<Secret>,
    /// Whether to remove the password, unless one is set.
    #[serde(default)]
    pub remove_password: bool,
    /// Whether to remove the signing secret, unless one is set.
    #[serde(default)]
    pub remove_secret: bool,
    /// Whether ACLs apply to it. A new user defaults to normal.
    #[serde(rename = "type")]
    pub user_type: Option<UserType>,
    /// Whether it can authenticate. A new user defaults to enabled.
    pub status: Option<UserStatus>,
}
