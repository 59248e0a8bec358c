//! Conversion between ACLs and Kafka's wire codes (ResourceType, PatternType, AclOperation, AclPermissionType).

use duolog_types::{Acl, AclFilter, AclOperation, AclPatternFilter, AclPermission, AclResourceType, PatternType};
use kafka_protocol::protocol::StrBytes;

use crate::protocol::schema::{Field, INT8, Kind, field};

/// Filter code that matches any value.
const ANY: i8 = 1;
/// Filter code that matches every pattern that applies to the named resource.
const MATCH: i8 = 2;

/// Fields of an ACL or a filter in wire order; see [`Wire`].
pub(crate) const FIELDS: &[Field] = &[
    field("resource_type", INT8),
    field("resource_name", Kind::String),
    field("pattern_type", INT8),
    field("principal", Kind::String),
    field("host", Kind::String),
    field("operation", INT8),
    field("permission_type", INT8),
];

/// Wire form of an ACL or a filter.
pub(crate) struct Wire<T> {
    pub(crate) resource_type: i8,
    pub(crate) name: T,
    pub(crate) pattern: i8,
    pub(crate) principal: T,
    pub(crate) host: T,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

fn named<T>(found: Option<T>, what: &str, number: i8) -> Result<T, String> {
    found.ok_or_else(|| format!("{what} {number} is not supported by this broker"))
}

/// Decodes an ACL.
///
/// # Errors
/// A message that names the unknown or unsupported code.
pub(crate) fn acl(wire: &Wire<StrBytes>) -> Result<Acl, String> {
    Ok(Acl {
        resource_type: named(AclResourceType::from_number(wire.resource_type), "resource type", wire.resource_type)?,
        pattern: named(PatternType::from_number(wire.pattern), "pattern type", wire.pattern)?,
        name: wire.name.to_string(),
        principal: wire.principal.to_string(),
        host: wire.host.to_string(),
        operation: named(AclOperation::from_number(wire.operation), "operation", wire.operation)?,
        permission: named(AclPermission::from_number(wire.permission), "permission type", wire.permission)?,
    })
}

/// Decodes a filter.
///
/// # Errors
/// As [`acl`].
pub(crate) fn filter(wire: &Wire<Option<StrBytes>>) -> Result<AclFilter, String> {
    fn filter_field<T>(found: Option<T>, what: &str, number: i8) -> Result<Option<T>, String> {
        if number == ANY { Ok(None) } else { named(found, what, number).map(Some) }
    }
    let text = |text: &Option<StrBytes>| text.as_ref().map(ToString::to_string);
    Ok(AclFilter {
        resource_type: filter_field(
            AclResourceType::from_number(wire.resource_type),
            "resource type",
            wire.resource_type,
        )?,
        name: text(&wire.name),
        pattern: match wire.pattern {
            ANY => AclPatternFilter::Any,
            MATCH => AclPatternFilter::Match,
            number => AclPatternFilter::Only(named(PatternType::from_number(number), "pattern type", number)?),
        },
        principal: text(&wire.principal),
        host: text(&wire.host),
        operation: filter_field(AclOperation::from_number(wire.operation), "operation", wire.operation)?,
        permission: filter_field(AclPermission::from_number(wire.permission), "permission type", wire.permission)?,
    })
}

/// Converts an ACL to its wire form.
pub(crate) fn wire(acl: &Acl) -> Wire<StrBytes> {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    Wire {
        resource_type: acl.resource_type.number(),
        name: text(&acl.name),
        pattern: acl.pattern.number(),
        principal: text(&acl.principal),
        host: text(&acl.host),
        operation: acl.operation.number(),
        permission: acl.permission.number(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_round_trip_and_unknown_ones_are_reported() {
        for operation in AclOperation::EVERY.iter().map(|operation| operation.number()) {
            let text = |text| StrBytes::from_static_str(text);
            let request = Wire {
                resource_type: 3,
                name: text("g"),
                pattern: 4,
                principal: text("User:a"),
                host: text("*"),
                operation,
                permission: 2,
            };
            let encoded = wire(&acl(&request).unwrap());
            assert_eq!((encoded.resource_type, encoded.pattern, encoded.operation), (3, 4, operation));
            let bad = Wire { resource_type: 8, ..request };
            assert!(acl(&bad).unwrap_err().contains("resource type 8"));
        }
        let any =
            Wire { resource_type: 1, name: None, pattern: 1, principal: None, host: None, operation: 1, permission: 1 };
        assert_eq!(filter(&any).unwrap(), AclFilter::default());
        let matching = Wire { pattern: 2, ..any };
        assert_eq!(filter(&matching).unwrap().pattern, AclPatternFilter::Match);
        let of_ids = filter(&Wire { resource_type: 5, ..matching }).unwrap();
        assert_eq!(of_ids.resource_type, Some(AclResourceType::TransactionalId));
    }
}
