//! DescribeAcls: all ACLs.

use duolog_types::{Acl, AclOperation, AclPermission, AclResourceType, PatternType};
use kafka_protocol::messages::DescribeAclsRequest;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};

use crate::{Api, Client, ClientError, api, check};

const DESCRIBE_ACLS: Api = api("DescribeAcls", 1, 3);
/// The code that matches every value in a filter.
const ANY: i8 = 1;

impl Client {
    /// All ACLs, except those with a resource type or an operation that Duolog does not know.
    ///
    /// # Errors
    /// `Rejected` with SECURITY_DISABLED if the cluster has no authorizer, or with CLUSTER_AUTHORIZATION_FAILED.
    pub async fn acls(&self) -> Result<Vec<Acl>, ClientError> {
        let request = |_version| {
            DescribeAclsRequest::default()
                .with_resource_type_filter(ANY)
                .with_resource_name_filter(None)
                .with_pattern_type_filter(ANY)
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_operation(ANY)
                .with_permission_type(ANY)
        };
        let response = self.call_any(DESCRIBE_ACLS, self.attempt(), request).await?;
        check(|| DESCRIBE_ACLS.name.to_owned(), response.error_code, response.error_message.as_ref())?;
        let mut acls = Vec::new();
        for resource in &response.resources {
            acls.extend(resource.acls.iter().filter_map(|entry| acl(resource, entry)));
        }
        Ok(acls)
    }
}

fn acl(resource: &DescribeAclsResource, entry: &AclDescription) -> Option<Acl> {
    Some(Acl {
        resource_type: AclResourceType::from_number(resource.resource_type)?,
        pattern: PatternType::from_number(resource.pattern_type)?,
        name: resource.resource_name.to_string(),
        principal: entry.principal.to_string(),
        host: entry.host.to_string(),
        operation: AclOperation::from_number(entry.operation)?,
        permission: AclPermission::from_number(entry.permission_type)?,
    })
}
