//! Users and ACLs of the sample log.

use duolog_types::bucket::BucketState;
use duolog_types::topology::Topology;
use duolog_types::{
    Acl, AclOperation, AclPermission, AclResourceType, EncryptedSecret, PatternType, ScramMechanism, ScramVerifier,
    User,
};

use super::SampleLog;
use crate::command::CatalogCommand;

impl SampleLog {
    pub(super) fn access_command(&mut self) -> CatalogCommand {
        let name = format!("user-{}", self.below(2));
        let secret = format!("secret-{}", self.next_index).into_bytes();
        let verifier =
            ScramVerifier { iterations: 4_096, salt: secret.clone(), stored_key: vec![1; 32], server_key: vec![2; 32] };
        let scram = [(ScramMechanism::Sha256, verifier)].into();
        let user = User { scram, signing_secret: Some(EncryptedSecret(secret)), ..User::default() };
        match self.below(8) {
            7 => CatalogCommand::PutBucketState(Box::new(BucketState {
                version: self.below(3),
                ..BucketState::default()
            })),
            6 => CatalogCommand::PutTopology(Box::new(Topology { version: self.below(3), ..Topology::default() })),
            0 => CatalogCommand::InitUser { name, user },
            1 => CatalogCommand::PutUser { name, user, expected_version: self.below(9) },
            2 => CatalogCommand::DeleteUser { name },
            3 => CatalogCommand::DeleteAcls(vec![self.acl(&name)]),
            _ => CatalogCommand::AddAcls(vec![self.acl(&name), self.acl(&name)]),
        }
    }

    fn acl(&mut self, user: &str) -> Acl {
        Acl {
            resource_type: AclResourceType::Topic,
            pattern: PatternType::Literal,
            name: format!("topic-{}", self.below(2)),
            principal: Acl::principal_of(user),
            host: Acl::WILDCARD.to_owned(),
            operation: AclOperation::Read,
            permission: if self.below(2) == 0 { AclPermission::Allow } else { AclPermission::Deny },
        }
    }
}
