//! ACL evaluation, as in Kafka's authorizer: a matching DENY overrides any ALLOW, and access requires a matching ALLOW.
//! Super users bypass this module.

use super::acl::{Acl, AclOperation, AclPermission, AclResourceType, PatternType};
use super::host::Hosts;
use super::session::{Action, Session};

/// Whether the ACLs allow the action.
pub fn is_allowed<'a>(acls: impl IntoIterator<Item = &'a Acl>, session: &Session, action: Action<'_>) -> bool {
    let mut allowed = false;
    for acl in
        acls.into_iter().filter(|acl| acl.is_about(action.resource_type, action.name) && applies_to(acl, session))
    {
        match acl.permission {
            AclPermission::Deny if denies(acl.operation, action.operation) => return false,
            AclPermission::Allow if allows(acl.operation, action.operation) => allowed = true,
            AclPermission::Deny | AclPermission::Allow => {}
        }
    }
    allowed
}

/// Whether the ACLs allow an operation on at least one name of a resource type. The resource need not exist.
pub fn is_allowed_on_any<'a>(
    acls: impl IntoIterator<Item = &'a Acl>,
    session: &Session,
    operation: AclOperation,
    resource_type: AclResourceType,
) -> bool {
    let (denials, grants): (Vec<&Acl>, Vec<&Acl>) = acls
        .into_iter()
        .filter(|acl| acl.resource_type == resource_type && applies_to(acl, session))
        .partition(|acl| acl.permission == AclPermission::Deny);
    let is_overridden =
        |grant: &Acl| denials.iter().any(|deny| denies(deny.operation, operation) && covers(deny, grant));
    grants.into_iter().any(|grant| allows(grant.operation, operation) && !is_overridden(grant))
}

/// Whether one ACL matches every name that another matches.
fn covers(wide: &Acl, narrow: &Acl) -> bool {
    match wide.pattern {
        PatternType::Literal => {
            wide.name == Acl::WILDCARD || (narrow.pattern == PatternType::Literal && wide.name == narrow.name)
        }
        PatternType::Prefixed => narrow.name.starts_with(&wide.name),
    }
}

fn applies_to(acl: &Acl, session: &Session) -> bool {
    let user = acl.principal.strip_prefix(Acl::USER_PREFIX);
    let is_user = user.is_some_and(|user| user == session.principal.name() || user == Acl::WILDCARD);
    let is_member = || acl.user_group().is_some_and(|name| session.user_groups().iter().any(|own| own == name));
    (is_user || is_member()) && Hosts::parse(&acl.host).is_ok_and(|hosts| hosts.contains(&session.host))
}

fn denies(denied: AclOperation, requested: AclOperation) -> bool {
    denied == requested || denied == AclOperation::All
}

fn allows(allowed: AclOperation, requested: AclOperation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let implies = match requested {
        Describe => matches!(allowed, Read | Write | Delete | Alter),
        DescribeConfigs => allowed == AlterConfigs,
        _ => false,
    };
    implies || denies(allowed, requested)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Principal;

    /// `ALLOW|DENY user host operation pattern name`, where the pattern is `=` or `^`.
    fn rule(text: &str) -> Acl {
        let words: Vec<&str> = text.split(' ').collect();
        let [permission, user, host, operation, pattern, name] = words[..] else { panic!("{text}") };
        Acl {
            resource_type: AclResourceType::Topic,
            pattern: if pattern == "^" { PatternType::Prefixed } else { PatternType::Literal },
            name: name.to_owned(),
            principal: Acl::principal_of(user),
            host: host.to_owned(),
            operation: operation.parse().unwrap(),
            permission: if permission == "DENY" { AclPermission::Deny } else { AclPermission::Allow },
        }
    }

    #[test]
    fn authorization_matches_kafka() {
        // Columns: the ACLs; the operation that ann requests on topic orders from 10.0.0.1; whether it is allowed.
        for (rules, requested, expected) in [
            (&[][..], "read", false),
            (&["ALLOW ann * read = orders"], "read", true),
            (&["ALLOW ann * read = orders"], "write", false),
            (&["ALLOW bob * read = orders"], "read", false),
            (&["ALLOW * * read = orders"], "read", true),
            (&["ALLOW ann 10.0.0.1 read = orders"], "read", true),
            (&["ALLOW ann 10.0.0.2 read = orders"], "read", false),
            (&["ALLOW ann * read = *"], "read", true),
            (&["ALLOW ann * read = order"], "read", false),
            (&["ALLOW ann * read ^ order"], "read", true),
            (&["ALLOW ann * read ^ orders-"], "read", false),
            (&["ALLOW ann * read ^ *"], "read", false),
            (&["ALLOW ann * all = orders"], "write", true),
            (&["ALLOW ann * write = orders"], "describe", true),
            (&["ALLOW ann * describe = orders"], "write", false),
            (&["ALLOW ann * alter-configs = orders"], "describe-configs", true),
            (&["ALLOW ann * all = *", "DENY ann * read = orders"], "read", false),
            (&["DENY ann * read = orders", "ALLOW ann * all = *"], "read", false),
            (&["ALLOW ann * all = *", "DENY ann * read = orders"], "write", true),
            (&["ALLOW ann * all = *", "DENY ann * all ^ ord"], "write", false),
            (&["ALLOW ann * all = *", "DENY * * all = *"], "write", false),
            (&["ALLOW ann * all = *", "DENY ann 10.0.0.2 all = *"], "write", true),
            (&["ALLOW ann * all = *", "DENY ann 10.0.0.1 all = *"], "write", false),
            (&["ALLOW ann 10.0.0.0/8 all = *", "DENY ann 10.0.1.0/24 all = *"], "write", true),
            (&["ALLOW ann 10.0.0.1 all = *", "DENY ann 10.0.0.0/8 all = *"], "write", false),
            // Denying read does not deny describe.
            (&["ALLOW ann * all = *", "DENY ann * read = orders"], "describe", true),
            (&["DENY bob * read = orders"], "read", false),
        ] {
            let acls: Vec<Acl> = rules.iter().map(|text| rule(text)).collect();
            let session = Session::new(Principal::User("ann".into()), [10, 0, 0, 1].into(), "default".into());
            let action = Action::on_topic(requested.parse().unwrap(), "orders");
            assert_eq!(is_allowed(&acls, &session, action), expected, "{rules:?} {requested}");
            let group = Action::on_group(action.operation, "orders");
            assert!(!is_allowed(&acls, &session, group), "a topic ACL must not apply to groups");
        }
    }

    #[test]
    fn any_resource_needs_a_grant_that_no_denial_covers() {
        for (rules, expected) in [
            (&[][..], false),
            (&["ALLOW ann * write = a"], true),
            (&["ALLOW ann * read = a", "ALLOW bob * write = a"], false),
            (&["ALLOW ann * all = a", "DENY ann * write = a"], false),
            (&["ALLOW ann * all = a", "DENY ann * read = a"], true),
            (&["ALLOW ann * write ^ a", "DENY ann * write = a"], true),
            (&["ALLOW ann * write ^ ab", "DENY ann * write ^ a"], false),
            (&["ALLOW ann * write ^ a", "DENY ann * write ^ ab"], true),
            (&["ALLOW ann * write = *", "DENY ann * write ^ a"], true),
            (&["ALLOW ann * write = *", "ALLOW ann * write ^ a", "DENY * * all = *"], false),
        ] {
            let acls: Vec<Acl> = rules.iter().map(|text| rule(text)).collect();
            let session = Session::new(Principal::User("ann".into()), [10, 0, 0, 1].into(), "default".into());
            let on_any = |resource_type| is_allowed_on_any(&acls, &session, AclOperation::Write, resource_type);
            assert_eq!(
                (on_any(AclResourceType::Topic), on_any(AclResourceType::Group)),
                (expected, false),
                "{rules:?}"
            );
        }
    }

    #[test]
    fn ipv6_host_matches_in_any_spelling() {
        let session = Session::new(Principal::User("ann".into()), "::1".parse().unwrap(), "default".into());
        for (host, expected) in [("::1", true), ("0:0:0:0:0:0:0:1", true), ("::2", false)] {
            let acl = rule(&format!("ALLOW ann {host} read = t"));
            assert_eq!(is_allowed([&acl], &session, Action::on_topic(AclOperation::Read, "t")), expected, "{host}");
        }
    }
}
