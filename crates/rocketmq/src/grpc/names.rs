//! Validation of topic and consumer group names. Resource namespaces are ignored, as in RocketMQ 5.5.0.

use duolog_broker::api::messages::Consumer;
use duolog_record::group::GroupId;
use duolog_types::limits;

use crate::common::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::proto::{Code, Resource};

/// Maximum group name length. With a prefix, the name must also be a valid dead-letter topic name.
const GROUP_NAME_BYTES_MAX: usize = limits::TOPIC_NAME_BYTES_MAX - limits::DEAD_LETTER_TOPIC_PREFIX.len();

/// The topic's name.
pub(crate) fn topic(resource: Option<&Resource>) -> Result<String, RequestError> {
    name(resource, "topic", limits::TOPIC_NAME_BYTES_MAX).map_err(|why| RequestError::new(Code::IllegalTopic, why))
}

/// Returns the consumer group. A name that is invalid for a dead-letter topic is rejected now, not at the first dead
/// letter.
pub(crate) fn group(resource: Option<&Resource>) -> Result<GroupId, RequestError> {
    let illegal = |why: String| RequestError::new(Code::IllegalConsumerGroup, why);
    let name = name(resource, "consumer group", GROUP_NAME_BYTES_MAX).map_err(illegal)?;
    if name == "." || name == ".." {
        return Err(illegal(format!("consumer group {name:?} cannot have a dead-letter topic: expected another name")));
    }
    Ok(GroupId(name))
}

/// The consumer that sent a request.
pub(crate) fn consumer(group: Option<&Resource>, context: &RequestContext) -> Result<Consumer, RequestError> {
    Ok(Consumer { group: self::group(group)?, client_id: context.client_id.clone() })
}

fn name(resource: Option<&Resource>, what: &str, bytes_max: usize) -> Result<String, String> {
    let name = resource.map(|resource| resource.name.clone()).unwrap_or_default();
    names::check(&name, what, bytes_max).map(|()| name)
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::messages::dead_letter_topic;

    use super::*;

    fn resource(namespace: &str, name: &str) -> Resource {
        Resource { resource_namespace: namespace.to_owned(), name: name.to_owned() }
    }

    #[test]
    fn percent_signs_are_allowed_and_namespaces_ignored_as_in_rocketmq_5_5_0() {
        assert_eq!(topic(Some(&resource("", "%DLQ%g"))).unwrap(), "%DLQ%g");
        assert_eq!(topic(Some(&resource("ns", "t"))).unwrap(), "t");
        assert_eq!(group(Some(&resource("ns", "g"))).unwrap().0, "g");
        assert_eq!(topic(Some(&resource("", "a.b-c_d|e"))).unwrap(), "a.b-c_d|e");
    }

    #[test]
    fn group_with_invalid_dead_letter_topic_name_is_rejected() {
        for good in ["g", "a.b-c_D9", "...", "a|b", "shop%billing", &"x".repeat(244)] {
            let name = group(Some(&resource("", good))).unwrap();
            let letters = Resource { name: dead_letter_topic(&name), ..Resource::default() };
            assert_eq!((name.0.as_str(), topic(Some(&letters)).unwrap()), (good, format!("%DLQ%{good}")));
        }
        for bad in [".", "..", &"x".repeat(245)] {
            let rejection = group(Some(&resource("", bad))).unwrap_err();
            assert_eq!(rejection.code(), Code::IllegalConsumerGroup, "{bad:?}");
            assert!(rejection.status().message.contains("expected"), "{rejection:?}");
        }
    }

    #[test]
    fn invalid_name_is_rejected_with_specific_code() {
        for bad in ["", "a b", "a/b", "é", "a\n", &"x".repeat(250)] {
            assert_eq!(topic(Some(&resource("", bad))).unwrap_err().code(), Code::IllegalTopic, "{bad:?}");
        }
        assert_eq!(topic(Some(&resource("ns", ""))).unwrap_err().code(), Code::IllegalTopic);
        assert_eq!(topic(None).unwrap_err().code(), Code::IllegalTopic);
        assert_eq!(group(None).unwrap_err().code(), Code::IllegalConsumerGroup);
    }
}
