//! DescribeAcls (29), versions 1–3: the ACLs that match a filter. KIP-140, KIP-290.

use std::collections::BTreeMap;

use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::acls::{self, Wire};
use crate::protocol::api::OrderingClass;
use crate::protocol::schema::Schema;
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for DescribeAclsRequest {
    const SUPPORTED: Versions = 1..=3;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema { flexible_from: 2, fields: acls::FIELDS };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeAclsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(Failure { code, message }) = server.authorize_acl_api(context, AclOperation::Describe) {
            return DescribeAclsResponse::default().with_error_code(code).with_error_message(message);
        }
        let filter = acls::filter(&Wire {
            resource_type: request.resource_type_filter,
            name: request.resource_name_filter,
            pattern: request.pattern_type_filter,
            principal: request.principal_filter,
            host: request.host_filter,
            operation: request.operation,
            permission: request.permission_type,
        });
        let filter = match filter {
            Ok(filter) => filter,
            Err(message) => {
                let Failure { code, message } = server.rejection(ResponseError::InvalidRequest, message);
                return DescribeAclsResponse::default().with_error_code(code).with_error_message(message);
            }
        };
        let mut resources: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
        for acl in server.broker.authorizer().acls(&filter).await {
            let wire = acls::wire(&acl);
            let description = AclDescription::default()
                .with_principal(wire.principal)
                .with_host(wire.host)
                .with_operation(wire.operation)
                .with_permission_type(wire.permission);
            resources.entry((wire.resource_type, wire.name, wire.pattern)).or_default().push(description);
        }
        let resources = resources.into_iter().map(|((resource_type, name, pattern), acls)| {
            DescribeAclsResource::default()
                .with_resource_type(resource_type)
                .with_resource_name(name)
                .with_pattern_type(pattern)
                .with_acls(acls)
        });
        DescribeAclsResponse::default().with_resources(resources.collect())
    }
}
