//! CreateAcls (30), versions 1–3: adds ACLs to the catalog, for the clients of both protocols. KIP-140, KIP-290.

use duolog_security::audit;
use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::acls::{self, Wire};
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for CreateAclsRequest {
    const SUPPORTED: Versions = 1..=3;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Alter)]);
    const SCHEMA: &'static Schema =
        &Schema { flexible_from: 2, fields: &[field("creations", Kind::Array(&Kind::Struct(acls::FIELDS)))] };
    type Output = CreateAclsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(Failure { code, message }) = server.authorize_acl_api(context, AclOperation::Alter) {
            let denied = AclCreationResult::default().with_error_code(code).with_error_message(message);
            return CreateAclsResponse::default().with_results(vec![denied; request.creations.len()]);
        }
        let creations: Vec<_> = request.creations.into_iter().map(read).collect();
        let good: Vec<_> = creations.iter().filter_map(|acl| acl.as_ref().ok().cloned()).collect();
        let mut created = match good.is_empty() {
            true => Vec::new(),
            false => server.broker.controller().create_acls(good).await,
        }
        .into_iter();
        let results = creations.into_iter().map(|acl| {
            let rejection = match acl {
                Err(message) => Some(server.rejection(ResponseError::InvalidRequest, message)),
                Ok(acl) => match created.next() {
                    Some(Ok(())) => {
                        audit::changed(&context.session, format_args!("created the ACL {acl}"));
                        None
                    }
                    Some(Err(error)) => Some(server.failure(&error)),
                    None => Some(server.rejection(ResponseError::UnknownServerError, "the broker returned no result")),
                },
            };
            let Failure { code, message } = rejection.unwrap_or(Failure::NONE);
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        });
        let results = results.collect();
        CreateAclsResponse::default().with_results(results)
    }
}

fn read(creation: AclCreation) -> Result<duolog_types::Acl, String> {
    acls::acl(&Wire {
        resource_type: creation.resource_type,
        name: creation.resource_name,
        pattern: creation.resource_pattern_type,
        principal: creation.principal,
        host: creation.host,
        operation: creation.operation,
        permission: creation.permission_type,
    })
}
