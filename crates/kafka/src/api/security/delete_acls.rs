//! DeleteAcls (31), versions 1–3: deletes the ACLs that match the filters. KIP-140, KIP-290.

use duolog_security::audit;
use duolog_types::{Acl, AclFilter, AclOperation, AclResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::acls::{self, Wire};
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for DeleteAclsRequest {
    const SUPPORTED: Versions = 1..=3;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Alter)]);
    const SCHEMA: &'static Schema =
        &Schema { flexible_from: 2, fields: &[field("filters", Kind::Array(&Kind::Struct(acls::FIELDS)))] };
    type Output = DeleteAclsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(Failure { code, message }) = server.authorize_acl_api(context, AclOperation::Alter) {
            let denied = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message);
            return DeleteAclsResponse::default().with_filter_results(vec![denied; request.filters.len()]);
        }
        let filters: Vec<_> = request.filters.into_iter().map(read).collect();
        let good: Vec<_> = filters.iter().filter_map(|filter| filter.clone().ok()).collect();
        let mut deleted = match good.is_empty() {
            true => Vec::new(),
            false => server.broker.controller().delete_acls(good).await,
        }
        .into_iter();
        let results = filters.into_iter().map(|filter| {
            let rejection = match filter {
                Err(message) => server.rejection(ResponseError::InvalidRequest, message),
                Ok(_) => match deleted.next() {
                    Some(Ok(acls)) => {
                        for acl in &acls {
                            audit::changed(&context.session, format_args!("deleted the ACL {acl}"));
                        }
                        let matching = acls.iter().map(matching).collect();
                        return DeleteAclsFilterResult::default().with_matching_acls(matching);
                    }
                    Some(Err(error)) => server.failure(&error),
                    None => server.rejection(ResponseError::UnknownServerError, "the broker returned no result"),
                },
            };
            DeleteAclsFilterResult::default().with_error_code(rejection.code).with_error_message(rejection.message)
        });
        let results = results.collect();
        DeleteAclsResponse::default().with_filter_results(results)
    }
}

fn read(filter: DeleteAclsFilter) -> Result<AclFilter, String> {
    acls::filter(&Wire {
        resource_type: filter.resource_type_filter,
        name: filter.resource_name_filter,
        pattern: filter.pattern_type_filter,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: filter.operation,
        permission: filter.permission_type,
    })
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    let wire = acls::wire(acl);
    DeleteAclsMatchingAcl::default()
        .with_resource_type(wire.resource_type)
        .with_resource_name(wire.name)
        .with_pattern_type(wire.pattern)
        .with_principal(wire.principal)
        .with_host(wire.host)
        .with_operation(wire.operation)
        .with_permission_type(wire.permission)
}
