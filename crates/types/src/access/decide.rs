//! ACL evaluation, as in Kafka's authorizer: a matching DENY overrides any ALLOW, and access requires a matching ALLOW.
//! Super users bypass this module.

use super::acl::{Acl, AclOperation, AclPermission};
use super::session::{Action, Session};

/// Whether the ACLs allow the action.
pub fn is_allowed<'a>(acls: impl IntoIterator<Item = &'a Acl>, session: &Session, action: Action<'_>) -> bool {
    let mut allowed = false;
    for acl in
        acls.into_iter().filter(|acl| applies_to(acl, session) && acl.is_about(action.resource_type, action.name))
    {
        match acl.permission {
            AclPermission::Deny if denies(acl.operation, action.operation) => return false,
            AclPermission::Allow if allows(acl.operation, action.operation) => allowed = true,
            AclPermission::Deny | AclPermission::Allow => {}
        }
    }
    allowed
}

fn applies_to(acl: &Acl, session: &Session) -> bool {
    let user = acl.principal.strip_prefix(Acl::USER_PREFIX);
    user.is_some_and(|user| user == session.principal.name() || user == Acl::WILDCARD)
        && (acl.host == *session.host || acl.host == Acl::WILDCARD)
}

fn denies(denied: AclOperation, wanted: AclOperation) -> bool {
    denied == wanted || denied == AclOperation::All
}

fn allows(allowed: AclOperation, wanted: AclOperation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let implies = match wanted {
        Describe => matches!(allowed, Read | Write | Delete | Alter),
        DescribeConfigs => allowed == AlterConfigs,
        _ => false,
    };
    implies || denies(allowed, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{AclResourceType, PatternType, Principal};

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
        for (rules, wanted, expected) in [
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
            // Denying read does not deny describe.
            (&["ALLOW ann * all = *", "DENY ann * read = orders"], "describe", true),
            (&["DENY bob * read = orders"], "read", false),
        ] {
            let acls: Vec<Acl> = rules.iter().map(|text| rule(text)).collect();
            let session = Session::new(Principal::User("ann".into()), [10, 0, 0, 1].into(), "default".into());
            let action = Action::on_topic(wanted.parse().unwrap(), "orders");
            assert_eq!(is_allowed(&acls, &session, action), expected, "{rules:?} {wanted}");
            let group = Action::on_group(action.operation, "orders");
            assert!(!is_allowed(&acls, &session, group), "a topic ACL must not apply to groups");
        }
    }
}
