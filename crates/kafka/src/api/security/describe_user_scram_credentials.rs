//! DescribeUserScramCredentials (50), version 0: the mechanisms and iterations of users' verifiers. KIP-554.

use std::collections::BTreeMap;

use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for DescribeUserScramCredentialsRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema =
        &Schema { flexible_from: 0, fields: &[field("users", Kind::Structs(&[field("name", Kind::String)]))] };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeUserScramCredentialsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(error) = server.authorize(context, Action::on_cluster(AclOperation::Describe)) {
            let Failure { code, message } = server.failure(&error);
            let denied = DescribeUserScramCredentialsResult::default().with_error_code(code);
            let results = request.users.into_iter().flatten().map(|user| denied.clone().with_user(user.name));
            let response = DescribeUserScramCredentialsResponse::default().with_results(results.collect());
            return response.with_error_code(code).with_error_message(message);
        }
        let users = server.broker.controller().users().await.into_iter();
        let users: BTreeMap<_, _> = users.filter(|(_, user)| !user.scram.is_empty()).collect();
        // By name, whether it is repeated.
        let mut user_names = BTreeMap::new();
        for user in request.users.unwrap_or_default() {
            user_names.entry(user.name).and_modify(|is_repeated| *is_repeated = true).or_insert(false);
        }
        if user_names.is_empty() {
            user_names.extend(users.keys().map(|name| (StrBytes::from_string(name.clone()), false)));
        }
        let describe = |(name, is_repeated): (StrBytes, bool)| {
            let result = DescribeUserScramCredentialsResult::default().with_user(name.clone());
            let Failure { code, message } = match users.get(name.as_str()) {
                _ if is_repeated => {
                    server.rejection(ResponseError::DuplicateResource, "the request names the user twice")
                }
                None => server.rejection(ResponseError::ResourceNotFound, "the user has no SCRAM credential"),
                Some(user) => {
                    let infos = user.scram.iter().map(|(mechanism, verifier)| {
                        let info = CredentialInfo::default().with_mechanism(mechanism.number());
                        info.with_iterations(verifier.iterations.cast_signed())
                    });
                    return result.with_error_message(None).with_credential_infos(infos.collect());
                }
            };
            result.with_error_code(code).with_error_message(message)
        };
        let response = DescribeUserScramCredentialsResponse::default().with_error_message(None);
        response.with_results(user_names.into_iter().map(describe).collect())
    }
}
