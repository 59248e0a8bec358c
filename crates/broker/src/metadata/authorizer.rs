//! The selection of the ACLs that decide an action.

use duolog_record::group::GroupId;
use duolog_types::{Acl, AclResourceType, Action, PatternType, Session};

use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;

/// Whether the catalog's ACLs allow an action. A consumer's own group counts as the broadcasting group that it belongs
/// to, so naming it directly gains nothing.
pub(crate) fn is_allowed(catalog: &MetadataImage, session: &Session, action: Action<'_>) -> bool {
    let owner = match action.resource_type {
        AclResourceType::Group => consumers::broadcasting(catalog, &GroupId(action.name.to_owned())),
        _ => None,
    };
    let action = Action { name: owner.as_ref().map_or(action.name, |group| group.0.as_str()), ..action };
    let acls = catalog.acls_of(session.principal.name()).into_iter().flat_map(|acls| candidates(acls, action));
    duolog_types::is_allowed(acls.flatten(), session, action)
}

/// The parts of a sorted list that may apply to a resource: its literal name, the wildcard, and all prefixes.
fn candidates<'a>(acls: &'a [Acl], action: Action<'_>) -> [&'a [Acl]; 3] {
    let with_pattern = |pattern: PatternType| {
        let wanted = (action.resource_type, pattern);
        equal_range(acls, |acl| (acl.resource_type, acl.pattern).cmp(&wanted))
    };
    let literals = with_pattern(PatternType::Literal);
    [
        equal_range(literals, |acl| acl.name.as_str().cmp(action.name)),
        equal_range(literals, |acl| acl.name.as_str().cmp(Acl::WILDCARD)),
        with_pattern(PatternType::Prefixed),
    ]
}

fn equal_range(sorted: &[Acl], compare: impl Fn(&Acl) -> std::cmp::Ordering) -> &[Acl] {
    &sorted[sorted.partition_point(|acl| compare(acl).is_lt())..sorted.partition_point(|acl| compare(acl).is_le())]
}

#[cfg(test)]
mod tests {
    use duolog_state::rows::CatalogGroup;
    use duolog_types::{AclOperation, AclPermission, GroupConfig, Principal};

    use super::*;

    fn rule(
        user: &str,
        resource_type: AclResourceType,
        pattern: PatternType,
        name: &str,
        permission: AclPermission,
    ) -> Acl {
        let (name, principal, host) = (name.to_owned(), Acl::principal_of(user), Acl::WILDCARD.to_owned());
        Acl { resource_type, pattern, name, principal, host, operation: AclOperation::Read, permission }
    }

    fn ann() -> Session {
        Session::new(Principal::User("ann".into()), [10, 0, 0, 1].into(), "default".into())
    }

    #[test]
    fn selected_acls_decide_like_all_acls() {
        let mut rules = Vec::new();
        for user in ["ann", "bob", "*"] {
            for resource_type in [AclResourceType::Group, AclResourceType::Topic] {
                for &pattern in PatternType::EVERY {
                    for name in ["b", "ab", "a", "*"] {
                        rules.extend(AclPermission::EVERY.iter().map(|p| rule(user, resource_type, pattern, name, *p)));
                    }
                }
            }
        }
        for first in &rules {
            for second in &rules {
                let catalog = MetadataImage::default().with_acls([first.clone(), second.clone()]);
                let action = Action::on_topic(AclOperation::Read, "ab");
                let expected = duolog_types::is_allowed([first, second], &ann(), action);
                assert_eq!(is_allowed(&catalog, &ann(), action), expected, "{first:?} {second:?}");
            }
        }
    }

    #[test]
    fn broadcasting_group_decides_for_the_groups_of_its_consumers() {
        let config = GroupConfig::new([("consumption.mode", "broadcasting")]).unwrap();
        let groups = ["mine", "other"]
            .map(|name| (GroupId(name.to_owned()), CatalogGroup { config: config.clone(), version: 1 }));
        let grant = |name| rule("ann", AclResourceType::Group, PatternType::Literal, name, AclPermission::Allow);
        let catalog = MetadataImage::with_groups(groups).with_acls(["mine", "other@c", "plain", "plain@c"].map(grant));
        for (group, expected) in [("mine@c", true), ("other@c", false), ("plain@c", true), ("plain@d", false)] {
            assert_eq!(is_allowed(&catalog, &ann(), Action::on_group(AclOperation::Read, group)), expected, "{group}");
        }
    }
}
