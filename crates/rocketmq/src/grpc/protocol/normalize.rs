//! Normalizes a message, before validation, to the form that RocketMQ 5.5.0 stores.
//!
//! An empty field or property is treated as missing. Some user properties are aliases of system properties.

use duolog_broker::api::properties::{CHECK_IMMUNITY, SHARDING_KEY, TRACE_CONTEXT};

use crate::grpc::protocol::validator::Kind;
use crate::proto::Message;

/// `caller_host` is the sender's address. Idempotent, so a forwarded message does not change again.
pub(crate) fn normalize(message: &mut Message, caller_host: &str) {
    let Message { user_properties: properties, system_properties: Some(system), .. } = message else { return };
    properties.retain(|name, value| !name.is_empty() && !value.is_empty());
    system.keys.retain(|key| !key.is_empty());
    for field in [&mut system.tag, &mut system.message_group, &mut system.trace_context, &mut system.lite_topic] {
        field.take_if(|text| text.is_empty());
    }
    for (field, name) in [(&mut system.message_group, SHARDING_KEY), (&mut system.trace_context, TRACE_CONTEXT)] {
        let property = properties.remove(name);
        *field = field.take().or(property);
    }
    if system.born_host.trim().is_empty() {
        caller_host.clone_into(&mut system.born_host);
    }
    if let Some(duration) = &system.orphaned_transaction_recovery_duration
        && system.message_type() == Kind::Transaction
    {
        properties.insert(CHECK_IMMUNITY.to_owned(), duration.seconds.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::protocol::time::to_duration;
    use crate::proto::SystemProperties;

    fn normalized(system: SystemProperties, properties: &[(&str, &str)]) -> (SystemProperties, Vec<(String, String)>) {
        let user_properties = properties.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let mut message = Message { system_properties: Some(system), user_properties, ..Message::default() };
        normalize(&mut message, "10.0.0.1");
        let once = message.clone();
        normalize(&mut message, "10.0.0.2");
        assert_eq!(message, once);
        (message.system_properties.unwrap(), message.user_properties.into_iter().collect())
    }

    #[test]
    fn empty_fields_are_absent_as_in_rocketmq_5_5_0() {
        let empty = || Some(String::new());
        let keys = vec![String::new(), "k".to_owned()];
        let sent = SystemProperties { tag: empty(), message_group: empty(), keys, ..SystemProperties::default() };
        let expected =
            SystemProperties { keys: vec!["k".into()], born_host: "10.0.0.1".into(), ..SystemProperties::default() };
        assert_eq!(
            normalized(sent, &[("", "x"), ("empty", ""), (" ", "y")]),
            (expected, vec![(" ".into(), "y".into())])
        );
    }

    #[test]
    fn properties_and_fields_are_aliases_as_in_rocketmq_5_5_0() {
        let sent = SystemProperties {
            trace_context: Some("field".to_owned()),
            message_type: Kind::Transaction.into(),
            orphaned_transaction_recovery_duration: Some(to_duration(7_500)),
            ..SystemProperties::default()
        };
        let (system, properties) =
            normalized(sent, &[(SHARDING_KEY, "group"), (TRACE_CONTEXT, "property"), (CHECK_IMMUNITY, "60")]);
        assert_eq!((system.message_group.as_deref(), system.trace_context.as_deref()), (Some("group"), Some("field")));
        assert_eq!(properties, [(CHECK_IMMUNITY.to_owned(), "7".to_owned())]);
    }
}
