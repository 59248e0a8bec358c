//! The copying of ACLs. It ends with the link's last mirror.
//!
//! ACLs are only added. An ACL does not record its origin, so one that the source has revoked looks like one that an
//! operator has created here.

use std::collections::BTreeSet;

use duolog_broker::Broker;
use duolog_kafka_client::ClientError;
use duolog_types::link::Link;
use duolog_types::{AccessError, Acl, AclFilter, AclOperation, AclPermission, AclResourceType, PatternType};
use kafka_protocol::ResponseError;

use crate::LinkError;
use crate::problems::Problems;
use crate::source::Source;

/// Makes one pass, and returns what it could not do.
pub(crate) async fn sync(broker: &Broker, source: &Source) -> Result<Vec<String>, LinkError> {
    if !source.link.copies_acls {
        return Ok(Vec::new());
    }
    let mut acls = match source.client.acls().await {
        Ok(acls) => acls,
        Err(error) => return Ok(vec![unreadable_acls(&error)]),
    };
    let local = BTreeSet::from_iter(broker.authorizer().acls(&AclFilter::default()).await);
    let mirrors = broker.mirrors().topics(&source.link.name);
    let mirrors: BTreeSet<String> =
        mirrors.into_iter().filter(|topic| !topic.mirror.is_fenced).map(|topic| topic.name).collect();
    acls.retain(|acl| !local.contains(acl) && is_copied(acl, &mirrors, |group| source.selects_group(group)));
    acls.retain(|acl| !is_withheld(acl, &source.link));
    let mut problems = Problems::default();
    let mut denials = Vec::new();
    let mut grants = Vec::new();
    // A denial that Duolog rejects, such as one for a user group, may limit any grant.
    let lacks_denial = acls.iter().any(|acl| acl.permission == AclPermission::Deny && acl.check().is_err());
    for acl in acls {
        match (acl.check(), acl.permission) {
            (Err(error), _) => problems.add(&acl.to_string(), unsupported_acl(&error)),
            (Ok(()), AclPermission::Deny) => denials.push(acl),
            (Ok(()), AclPermission::Allow) if lacks_denial => {
                problems
                    .add(&acl.to_string(), "not copied while a denial cannot be copied: replace that at the source");
            }
            (Ok(()), AclPermission::Allow) => grants.push(acl),
        }
    }
    // A grant must never be in force without the denials that limit it.
    for acls in [denials, grants] {
        let results = broker.controller().create_acls(acls.clone()).await;
        for (acl, result) in acls.iter().zip(results) {
            result?;
            tracing::info!(link = source.link.name, acl = ?acl.to_string(), "copied an ACL");
        }
    }
    Ok(problems.lines("ACL"))
}

/// Whether it is a grant to a user group that the link was not asked to copy.
pub(crate) fn is_withheld(acl: &Acl, link: &Link) -> bool {
    acl.user_group().is_some() && acl.permission == AclPermission::Allow && !link.copies_group_acls
}

pub(crate) fn unsupported_acl(error: &AccessError) -> String {
    format!(
        "the ACL cannot be copied, which prevents a planned promotion: {error}. Replace it at the source, or set --acls=false \
         and create the ACLs here"
    )
}

pub(crate) fn unreadable_acls(error: &ClientError) -> String {
    match error.code() {
        Some(ResponseError::SecurityDisabled) => {
            "the source has no authorizer: turn the copying of ACLs off".to_owned()
        }
        Some(ResponseError::ClusterAuthorizationFailed) => {
            "the link's user may not read the ACLs: grant it DESCRIBE on the source's cluster".to_owned()
        }
        _ => format!("cannot read the source's ACLs: {error}"),
    }
}

/// The source's administrators get no rights over this cluster. Every denial is copied, because a grant with a prefix or
/// a wildcard also covers resources that the link does not select.
pub(crate) fn is_copied(acl: &Acl, mirrors: &BTreeSet<String>, selects_group: impl Fn(&str) -> bool) -> bool {
    let is_wildcard = acl.pattern == PatternType::Literal && acl.name == Acl::WILDCARD;
    match acl.resource_type {
        _ if mirrors.is_empty() => false,
        _ if acl.permission == AclPermission::Deny => true,
        AclResourceType::Topic => {
            let first = mirrors.range(acl.name.clone()..).next();
            is_wildcard || first.is_some_and(|name| acl.is_about(AclResourceType::Topic, name))
        }
        AclResourceType::Group => is_wildcard || acl.pattern == PatternType::Prefixed || selects_group(&acl.name),
        AclResourceType::TransactionalId => true,
        AclResourceType::Cluster => acl.operation == AclOperation::IdempotentWrite,
        AclResourceType::DelegationToken | AclResourceType::User => false,
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::AclPermission::{Allow, Deny};
    use duolog_types::AclResourceType::{Cluster, Group, Topic};
    use duolog_types::PatternType::{Literal, Prefixed};

    use super::*;

    #[test]
    fn denials_and_the_grants_of_selected_resources_are_copied() {
        let mirrors = BTreeSet::from(["audit".to_owned(), "orders".to_owned()]);
        for (permission, resource_type, pattern, name, expected) in [
            (Allow, Topic, Literal, "orders", true),
            (Allow, Topic, Literal, "ord", false),
            (Allow, Topic, Prefixed, "ord", true),
            (Allow, Topic, Prefixed, "b", false),
            (Allow, Topic, Literal, "*", true),
            (Deny, Topic, Literal, "other", true),
            (Allow, Group, Literal, "g", true),
            (Allow, Group, Literal, "other", false),
            (Allow, Cluster, Literal, Acl::CLUSTER_NAME, false),
        ] {
            let name = name.to_owned();
            let principal = Acl::principal_of("alice");
            let host = "*".to_owned();
            let acl = Acl { resource_type, pattern, name, principal, host, operation: AclOperation::All, permission };
            assert_eq!(is_copied(&acl, &mirrors, |group| group == "g"), expected, "{acl}");
            assert!(!is_copied(&acl, &BTreeSet::new(), |_| true), "{acl}");
        }
    }
}
