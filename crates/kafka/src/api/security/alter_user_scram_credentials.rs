//! AlterUserScramCredentials (51), version 0: sets and deletes verifiers, all or none for each user. KIP-554.

use std::collections::BTreeMap;

use duolog_broker::UserError;
use duolog_broker::api::VerifierChanges;
use duolog_security::audit;
use duolog_security::scram;
use duolog_types::{AclOperation, AclResourceType, Action, ScramMechanism, ScramVerifier, check_user_name};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{INT8, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

/// A mechanism's code, and the new credential unless it is deleted.
type Change = (i8, Option<ScramCredentialUpsertion>);
type Rejection = (ResponseError, String);

impl Handler for AlterUserScramCredentialsRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Alter)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("deletions", Kind::Structs(&[field("name", Kind::String), field("mechanism", INT8)])),
            field(
                "upsertions",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field("mechanism", INT8),
                    field("iterations", INT32),
                    field("salt", Kind::Bytes),
                    field("salted_password", Kind::Bytes),
                ]),
            ),
        ],
    };
    type Output = AlterUserScramCredentialsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let allowed = server.authorize(context, Action::on_cluster(AclOperation::Alter));
        let mut users: BTreeMap<StrBytes, Vec<Change>> = BTreeMap::new();
        for deletion in request.deletions {
            users.entry(deletion.name).or_default().push((deletion.mechanism, None));
        }
        for upsertion in request.upsertions {
            users.entry(upsertion.name.clone()).or_default().push((upsertion.mechanism, Some(upsertion)));
        }
        let mut results = Vec::new();
        for (name, changes) in users {
            let Failure { code, message } = match &allowed {
                Ok(()) => alter(&server, context, &name, changes).await,
                Err(error) => server.failure(error),
            };
            let result = AlterUserScramCredentialsResult::default().with_user(name);
            results.push(result.with_error_code(code).with_error_message(message));
        }
        AlterUserScramCredentialsResponse::default().with_results(results)
    }
}

async fn alter(server: &ServerState, context: &RequestContext, name: &str, changes: Vec<Change>) -> Failure {
    let changes = match read(name, changes) {
        Ok(changes) => changes,
        Err((code, message)) => return server.rejection(code, message),
    };
    match server.broker.controller().alter_verifiers(name, changes).await {
        Ok(()) => {
            audit::changed(&context.session, format_args!("altered the SCRAM credentials of user {name}"));
            Failure::NONE
        }
        Err(UserError::Broker(error)) => server.failure(&error),
        Err(error @ UserError::NoVerifier(..)) => server.rejection(ResponseError::ResourceNotFound, error.to_string()),
        Err(error) => server.rejection(ResponseError::UnacceptableCredential, error.to_string()),
    }
}

fn read(name: &str, requests: Vec<Change>) -> Result<VerifierChanges, Rejection> {
    check_user_name(name).map_err(unacceptable)?;
    let mut changes: BTreeMap<_, Option<ScramVerifier>> = BTreeMap::new();
    for (number, upsertion) in requests {
        let unknown =
            || (ResponseError::UnsupportedSaslMechanism, format!("SCRAM mechanism {number}: expected 1 or 2"));
        let mechanism = ScramMechanism::from_number(number).ok_or_else(unknown)?;
        let verifier = upsertion.map(|upsertion| verifier(mechanism, &upsertion)).transpose()?;
        let is_mixed = changes.values().any(|other| other.is_some() != verifier.is_some());
        if changes.insert(mechanism, verifier).is_some() || is_mixed {
            let message = "the request changes a credential twice, or both sets and deletes credentials of the user";
            return Err((ResponseError::DuplicateResource, message.to_owned()));
        }
    }
    Ok(VerifierChanges(changes))
}

fn verifier(mechanism: ScramMechanism, upsertion: &ScramCredentialUpsertion) -> Result<ScramVerifier, Rejection> {
    if upsertion.salted_password.is_empty() {
        return Err(unacceptable("the salted password is empty"));
    }
    let verifier = scram::verifier(
        mechanism,
        &upsertion.salted_password,
        &upsertion.salt,
        upsertion.iterations.max(0).cast_unsigned(),
    );
    verifier.check().map(|()| verifier).map_err(unacceptable)
}

fn unacceptable(why: impl std::fmt::Display) -> Rejection {
    (ResponseError::UnacceptableCredential, why.to_string())
}
