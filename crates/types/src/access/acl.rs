//! Kafka-style access control list (ACL) entries, and filters that match them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::host::Hosts;
use super::session::Principal;
use super::user::AccessError;
use crate::{has_invisible_part, limits};

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal, $word:literal;)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($(#[$variant_doc])* $variant = $number),* }

        impl $name {
            /// All values.
            pub const EVERY: &'static [Self] = &[$(Self::$variant),*];

            /// The value's code in the Kafka protocol.
            #[must_use]
            pub fn number(self) -> i8 {
                self as i8
            }

            /// The inverse of `number`; `None` when there is no such value.
            #[must_use]
            pub fn from_number(number: i8) -> Option<Self> {
                Self::EVERY.iter().copied().find(|value| value.number() == number)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $word),* })
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let found = Self::EVERY.iter().copied().find(|value| value.to_string().eq_ignore_ascii_case(text));
                found.ok_or_else(|| format!("expected {}", [$($word),*].join(", ")))
            }
        }
    };
}

numbered! {
    /// The resource type of an ACL. The variant order and the codes are stored and must not change.
    AclResourceType {
        /// A topic.
        Topic = 2, "topic";
        /// A consumer group.
        Group = 3, "group";
        /// The cluster; its name is [`Acl::CLUSTER_NAME`].
        Cluster = 4, "cluster";
        /// The transactional id of a Kafka producer.
        TransactionalId = 5, "transactional-id";
        /// Kept for Kafka's tools. Duolog has no delegation tokens.
        DelegationToken = 6, "delegation-token";
        /// The owner of delegation tokens; kept for Kafka's tools.
        User = 7, "user";
    }
}

impl AclResourceType {
    /// The operations that Kafka defines for resources of this type.
    #[must_use]
    pub fn operations(self) -> &'static [AclOperation] {
        use AclOperation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
            DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        match self {
            Self::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

numbered! {
    /// How an ACL's resource name is matched. The variant order and the codes are stored and must not change.
    PatternType {
        /// Exact match; `*` matches every name.
        Literal = 3, "literal";
        /// Prefix match.
        Prefixed = 4, "prefixed";
    }
}

numbered! {
    /// The operation of an ACL, with Kafka's names. The variant order and the codes are stored and must not change.
    AclOperation {
        /// Every other operation.
        All = 2, "all";
        /// Consume; RocketMQ's Sub.
        Read = 3, "read";
        /// Produce; RocketMQ's Pub.
        Write = 4, "write";
        /// Create the resource.
        Create = 5, "create";
        /// Delete the resource.
        Delete = 6, "delete";
        /// Alter the resource.
        Alter = 7, "alter";
        /// Describe the resource. Implied by read, write, delete and alter.
        Describe = 8, "describe";
        /// Kafka's inter-broker requests, such as a fetch with a replica id.
        ClusterAction = 9, "cluster-action";
        /// Describe configs. Implied by alter-configs.
        DescribeConfigs = 10, "describe-configs";
        /// Alter configs.
        AlterConfigs = 11, "alter-configs";
        /// Get a producer id. Write on any topic allows that too.
        IdempotentWrite = 12, "idempotent-write";
        /// Kept for Kafka's tools.
        CreateTokens = 13, "create-tokens";
        /// Kept for Kafka's tools.
        DescribeTokens = 14, "describe-tokens";
        /// Kept for Kafka's tools.
        TwoPhaseCommit = 15, "two-phase-commit";
    }
}

numbered! {
    /// Whether an ACL allows or denies. The variant order and the codes are stored and must not change.
    AclPermission {
        /// Denies; overrides any allow.
        Deny = 2, "deny";
        /// Allows.
        Allow = 3, "allow";
    }
}

/// An ACL entry. Equal entries are stored once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// The resource type.
    pub resource_type: AclResourceType,
    /// How `name` is matched.
    pub pattern: PatternType,
    /// Name of the resource.
    pub name: String,
    /// `User:` and a name; `User:*` matches every user. Or `Group:` and the name of a user group.
    pub principal: String,
    /// The client's IP address, or a range such as `10.0.0.0/8`; `*` matches every address.
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
    /// Allow or deny.
    pub permission: AclPermission,
}

fn is_text(text: &str) -> bool {
    (1..=limits::ACL_TEXT_BYTES_MAX).contains(&text.len()) && !text.contains('\0')
}

impl Acl {
    /// Matches every name, user or host.
    pub const WILDCARD: &str = "*";
    /// Prefix of the principal of a user.
    pub const USER_PREFIX: &str = "User:";
    /// Prefix of the principal of a user group.
    pub const GROUP_PREFIX: &str = "Group:";
    /// The resource name of the cluster.
    pub const CLUSTER_NAME: &str = "kafka-cluster";

    /// The principal of a user.
    #[must_use]
    pub fn principal_of(user: &str) -> String {
        format!("{}{user}", Self::USER_PREFIX)
    }

    /// The user group that the ACL names, if any.
    #[must_use]
    pub fn user_group(&self) -> Option<&str> {
        self.principal.strip_prefix(Self::GROUP_PREFIX)
    }

    /// Rejects an ACL that could never match, and a denial that could be escaped.
    ///
    /// # Errors
    /// `Acl`, naming the invalid field.
    pub fn check(&self) -> Result<(), AccessError> {
        self.check_storable()?;
        if self.permission != AclPermission::Deny {
            return Ok(());
        }
        let user = self.principal.strip_prefix(Self::USER_PREFIX).unwrap_or_default();
        for (what, name, is_wildcard) in [
            ("user", user, user == Self::WILDCARD),
            ("resource name", self.name.as_str(), self.pattern == PatternType::Literal && self.name == Self::WILDCARD),
        ] {
            let expected = if has_invisible_part(name) {
                "no control character, byte order mark, or space at either end; this denial would miss the name without it"
            } else if name.ends_with(Self::WILDCARD) && !is_wildcard {
                "the literal * alone, or no * at the end; it is no pattern, so this denial would miss the names that start so"
            } else {
                continue;
            };
            return Err(AccessError::Acl { what, found: name.to_owned(), expected });
        }
        Ok(())
    }

    /// The part of [`Self::check`] that apply repeats. A stricter rule here needs a new feature level.
    ///
    /// # Errors
    /// `Acl`, naming the invalid field.
    pub fn check_storable(&self) -> Result<(), AccessError> {
        let reject = |what, found: &str, expected| Err(AccessError::Acl { what, found: found.to_owned(), expected });
        let user = self.principal.strip_prefix(Self::USER_PREFIX);
        let user_group = self.user_group().filter(|name| *name != Self::WILDCARD);
        if !user.or(user_group).is_some_and(is_text) {
            return reject("principal", &self.principal, "User:NAME, User:* or Group:NAME");
        }
        if user_group.is_some() && self.permission == AclPermission::Deny {
            let expected = "User:NAME in a denial; a login with a password, a certificate or another token has no groups, and would escape it";
            return reject("principal", &self.principal, expected);
        }
        if user == Some(Principal::Node.name()) {
            return reject("principal", &self.principal, "a user, because ACLs do not apply to nodes");
        }
        if let Err(expected) = Hosts::parse(&self.host) {
            return reject("host", &self.host, expected);
        }
        if !is_text(&self.name) {
            return reject("resource name", &self.name, "a name or *");
        }
        // Such a grant is accepted as in Kafka: it exposes nothing, and its user notices the mistake.
        if self.permission == AclPermission::Deny && self.matches_no_topic() {
            let expected = "a topic name, the literal *, or a prefix without *; this denial would match no topic";
            return reject("resource name", &self.name, expected);
        }
        let is_cluster = self.resource_type == AclResourceType::Cluster;
        if is_cluster && (self.name != Self::CLUSTER_NAME || self.pattern != PatternType::Literal) {
            return reject("resource name of the cluster", &self.name, "kafka-cluster, literal");
        }
        Ok(())
    }

    /// The rule of feature levels 1 and 2. It has let ACLs into the catalog that match nothing.
    #[must_use]
    pub fn was_storable(&self) -> bool {
        let is_cluster = self.name == Self::CLUSTER_NAME && self.pattern == PatternType::Literal;
        self.principal.strip_prefix(Self::USER_PREFIX).is_some_and(is_text)
            && is_text(&self.host)
            && is_text(&self.name)
            && (self.resource_type != AclResourceType::Cluster || is_cluster)
    }

    fn matches_no_topic(&self) -> bool {
        let is_wildcard = self.pattern == PatternType::Literal && self.name == Self::WILDCARD;
        self.resource_type == AclResourceType::Topic
            && !is_wildcard
            && !self.name.chars().all(limits::is_topic_name_character)
    }

    /// Whether the ACL applies to this resource.
    #[must_use]
    pub fn is_about(&self, resource_type: AclResourceType, name: &str) -> bool {
        self.resource_type == resource_type
            && match self.pattern {
                PatternType::Literal => self.name == name || self.name == Self::WILDCARD,
                PatternType::Prefixed => name.starts_with(&self.name),
            }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, pattern, name, principal, host, operation, permission } = self;
        write!(f, "{permission} {principal} from {host} to {operation} {resource_type} {name} ({pattern})")
    }
}

/// The patterns that a filter matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AclPatternFilter {
    /// Any pattern with the filter's name.
    #[default]
    Any,
    /// Any pattern that applies to the resource with the filter's name.
    Match,
    /// Patterns of this type with the filter's name.
    Only(PatternType),
}

/// An ACL filter; `None` matches every value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclFilter {
    /// The resource type.
    pub resource_type: Option<AclResourceType>,
    /// The resource name.
    pub name: Option<String>,
    /// How the name is matched.
    pub pattern: AclPatternFilter,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<AclOperation>,
    /// Allow or deny.
    pub permission: Option<AclPermission>,
}

/// The filter that finds exactly this ACL.
impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            name: Some(acl.name),
            pattern: AclPatternFilter::Only(acl.pattern),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

impl AclFilter {
    /// Whether the filter matches the ACL.
    #[must_use]
    pub fn finds(&self, acl: &Acl) -> bool {
        fn field_matches<T: PartialEq>(expected: Option<&T>, found: &T) -> bool {
            expected.is_none_or(|expected| expected == found)
        }
        let has_name = match self.pattern {
            AclPatternFilter::Any => field_matches(self.name.as_ref(), &acl.name),
            AclPatternFilter::Match => self.name.as_ref().is_none_or(|name| acl.is_about(acl.resource_type, name)),
            AclPatternFilter::Only(pattern) => pattern == acl.pattern && field_matches(self.name.as_ref(), &acl.name),
        };
        has_name
            && field_matches(self.resource_type.as_ref(), &acl.resource_type)
            && field_matches(self.principal.as_ref(), &acl.principal)
            && field_matches(self.host.as_ref(), &acl.host)
            && field_matches(self.operation.as_ref(), &acl.operation)
            && field_matches(self.permission.as_ref(), &acl.permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(pattern: PatternType, name: &str) -> Acl {
        Acl {
            resource_type: AclResourceType::Topic,
            pattern,
            name: name.to_owned(),
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        }
    }

    #[test]
    fn filter_matches_names_by_pattern_type() {
        use AclPatternFilter::{Any, Match, Only};
        let literal = acl(PatternType::Literal, "pay");
        let prefixed = acl(PatternType::Prefixed, "pay");
        let every = acl(PatternType::Literal, "*");
        for (pattern, name, expected) in [
            (Any, "pay", [true, true, false]),
            (Any, "payments", [false, false, false]),
            (Match, "pay", [true, true, true]),
            (Match, "payments", [false, true, true]),
            (Only(PatternType::Literal), "pay", [true, false, false]),
            (Only(PatternType::Prefixed), "pay", [false, true, false]),
        ] {
            let filter = AclFilter { pattern, name: Some(name.to_owned()), ..AclFilter::default() };
            let found = [&literal, &prefixed, &every].map(|acl| filter.finds(acl));
            assert_eq!(found, expected, "{pattern:?} {name}");
        }
        let other = AclFilter { principal: Some("User:b".to_owned()), ..AclFilter::default() };
        assert!(!other.finds(&literal) && AclFilter::default().finds(&literal));
    }

    #[test]
    fn names_and_codes_round_trip() {
        for operation in AclOperation::EVERY {
            assert_eq!(AclOperation::from_number(operation.number()), Some(*operation));
            assert_eq!(operation.to_string().parse(), Ok(*operation));
        }
        assert_eq!("READ".parse(), Ok(AclOperation::Read));
        assert!("reed".parse::<AclOperation>().unwrap_err().contains("read, write"));
        assert_eq!((AclResourceType::from_number(8), PatternType::from_number(2)), (None, None));
    }

    #[test]
    fn unmatchable_rules_are_rejected() {
        let good = acl(PatternType::Literal, "t");
        good.check().unwrap();
        let denial = |pattern, name| Acl { permission: AclPermission::Deny, ..acl(pattern, name) };
        denial(PatternType::Literal, "*").check().unwrap();
        denial(PatternType::Prefixed, "%DLQ%").check().unwrap();
        Acl { principal: "Group:ops".to_owned(), ..good.clone() }.check().unwrap();
        for bad in [
            Acl { principal: "Group:ops".to_owned(), ..denial(PatternType::Literal, "t") },
            Acl { principal: "Group:*".to_owned(), ..good.clone() },
            denial(PatternType::Literal, "secret-*"),
            denial(PatternType::Literal, "a,b"),
            denial(PatternType::Prefixed, "*"),
            Acl { principal: "User:(node)".to_owned(), ..good.clone() },
            Acl { host: "client.example".to_owned(), ..good.clone() },
            Acl { principal: "a".to_owned(), ..good.clone() },
            Acl { principal: "User:".to_owned(), ..good.clone() },
            Acl { host: String::new(), ..good.clone() },
            Acl { name: String::new(), ..good.clone() },
            Acl { resource_type: AclResourceType::Cluster, ..good.clone() },
        ] {
            bad.check().unwrap_err();
        }
    }

    #[test]
    fn a_denial_that_misses_its_target_is_rejected_but_stays_storable() {
        let denial = |principal: &str, group: &str| Acl {
            resource_type: AclResourceType::Group,
            principal: principal.to_owned(),
            permission: AclPermission::Deny,
            ..acl(PatternType::Literal, group)
        };
        denial("User:*", "*").check().unwrap();
        denial("User:CN=Ann Lee,O=Shop", "my group").check().unwrap();
        for (principal, group) in [
            ("User:intern\r", "g"),
            ("User:\u{feff}intern", "g"),
            ("User: intern", "g"),
            ("User:intern-*", "g"),
            ("User:intern", "g\r"),
            ("User:intern", "billing-*"),
        ] {
            let acl = denial(principal, group);
            assert!(acl.check().unwrap_err().to_string().contains("this denial would miss"), "{acl}");
            acl.check_storable().unwrap();
        }
    }
}
