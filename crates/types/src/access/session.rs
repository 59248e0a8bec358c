//! The subject and the object of an authorization decision.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::acl::{Acl, AclOperation, AclResourceType};

/// The identity of a connection or request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Principal {
    /// A client of a listener without authentication. ACLs call it `User:ANONYMOUS`.
    Anonymous,
    /// A user name from a login, a signature, a token or a certificate.
    User(Arc<str>),
    /// The holder of a node certificate. It has every permission.
    Node,
}

impl Principal {
    /// The name of [`Principal::Anonymous`]. No user may have it.
    pub const ANONYMOUS: &str = "ANONYMOUS";

    /// The name in ACLs and quotas, without `User:`.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous => Self::ANONYMOUS,
            Self::User(name) => name,
            // No user may have this name.
            Self::Node => "(node)",
        }
    }
}

/// A principal at an address. Cloning is cheap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The identity.
    pub principal: Principal,
    /// The client's IP address, as ACLs name it.
    pub host: Arc<str>,
    /// The name of the listener that accepted the connection.
    pub listener: Arc<str>,
    /// The user groups in the client's token. No other login has any.
    pub user_groups: Option<Arc<[String]>>,
}

impl Session {
    /// Creates a session. An IPv4-mapped address counts as the IPv4 address.
    #[must_use]
    pub fn new(principal: Principal, address: IpAddr, listener: Arc<str>) -> Self {
        Self { principal, host: address.to_canonical().to_string().into(), listener, user_groups: None }
    }

    /// The names of the client's user groups, without `Group:`.
    #[must_use]
    pub fn user_groups(&self) -> &[String] {
        self.user_groups.as_deref().unwrap_or_default()
    }
}

/// An operation on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Action<'a> {
    /// The operation; never `All`.
    pub operation: AclOperation,
    /// The resource type.
    pub resource_type: AclResourceType,
    /// The resource name.
    pub name: &'a str,
}

impl<'a> Action<'a> {
    /// An operation on the cluster.
    #[must_use]
    pub const fn on_cluster(operation: AclOperation) -> Self {
        Self { operation, resource_type: AclResourceType::Cluster, name: Acl::CLUSTER_NAME }
    }

    /// An operation on a topic.
    #[must_use]
    pub const fn on_topic(operation: AclOperation, name: &'a str) -> Self {
        Self { operation, resource_type: AclResourceType::Topic, name }
    }

    /// An operation on a consumer group.
    #[must_use]
    pub const fn on_group(operation: AclOperation, name: &'a str) -> Self {
        Self { operation, resource_type: AclResourceType::Group, name }
    }

    /// An operation on a transactional id.
    #[must_use]
    pub const fn on_transactional_id(operation: AclOperation, name: &'a str) -> Self {
        Self { operation, resource_type: AclResourceType::TransactionalId, name }
    }

    /// Whether the action changes the cluster, as opposed to reading, writing or describing.
    #[must_use]
    pub fn is_administrative(&self) -> bool {
        use AclOperation::{Alter, AlterConfigs, ClusterAction, Create, Delete};
        matches!(self.operation, Alter | AlterConfigs | ClusterAction | Create | Delete)
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {} {:?}", self.operation.to_string().to_uppercase(), self.resource_type, self.name)
    }
}
