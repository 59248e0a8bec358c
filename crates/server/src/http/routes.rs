//! The table of all HTTP routes and their permissions. The integration tests include this file.

use duolog_types::AclOperation::{self, Alter, Describe};

use self::Permission::{Cluster, Metrics, Open};

/// What a client needs for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Nothing.
    Open,
    /// Nothing if `auth.public_metrics` is set, and otherwise DESCRIBE on the cluster.
    Metrics,
    /// Credentials, and this operation on the cluster.
    Cluster(AclOperation),
}

/// Names the handler of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handler {
    Health,
    Live,
    Metrics,
    Durability,
    ListTransactions,
    DescribeKafkaTransaction,
    AbortKafkaTransaction,
    DescribeTransaction,
    CommitTransaction,
    RollBackTransaction,
    ListUsers,
    CreateUser,
    AlterUser,
    DeleteUser,
    StateHash,
}

/// Method, path, permission and handler. Handlers also omit the topics that the client may not describe.
pub const ROUTES: &[(&str, &str, Permission, Handler)] = &[
    ("GET", "/health", Open, Handler::Health),
    ("GET", "/live", Open, Handler::Live),
    ("GET", "/metrics", Metrics, Handler::Metrics),
    ("GET", "/durability", Cluster(Describe), Handler::Durability),
    ("GET", "/transactions", Cluster(Describe), Handler::ListTransactions),
    ("POST", "/transactions/kafka", Cluster(Describe), Handler::DescribeKafkaTransaction),
    ("POST", "/transactions/kafka/abort", Cluster(Alter), Handler::AbortKafkaTransaction),
    // It shows the message, so the handler also requires READ on the topic.
    ("GET", "/transactions/{id}", Cluster(Describe), Handler::DescribeTransaction),
    ("POST", "/transactions/{id}/commit", Cluster(Alter), Handler::CommitTransaction),
    ("POST", "/transactions/{id}/rollback", Cluster(Alter), Handler::RollBackTransaction),
    ("GET", "/users", Cluster(Describe), Handler::ListUsers),
    ("POST", "/users/{name}/create", Cluster(Alter), Handler::CreateUser),
    ("POST", "/users/{name}/alter", Cluster(Alter), Handler::AlterUser),
    ("POST", "/users/{name}/delete", Cluster(Alter), Handler::DeleteUser),
    ("GET", "/debug/state-hash", Cluster(Describe), Handler::StateHash),
];
