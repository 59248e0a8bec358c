//! Client settings negotiation: the client's own settings with the server's values filled in.

use duolog_broker::api::TopicView;
use duolog_broker::api::lite::LITE_TOPIC_BYTES_MAX;
use duolog_types::{ConsumptionOrder, GroupConfig, MessageType};

use crate::common::message::BODY_BYTES_MAX;
use crate::grpc::protocol::time::to_duration;
use crate::proto::retry_policy::Strategy;
use crate::proto::settings::PubSub;
use crate::proto::{CustomizedBackoff, ExponentialBackoff, Language, Metric, RetryPolicy, Settings};

/// Default number of delivery attempts before a message becomes a dead letter.
const ATTEMPTS_MAX: u32 = 17;
/// Maximum messages per response.
pub(crate) const RECEIVE_BATCH_MAX: u32 = 32;
/// Long-poll timeout for consumers.
pub(crate) const POLL_MS: u64 = 20_000;

const SEND_ATTEMPTS_MAX: i32 = 3;
const SEND_BACKOFF_FIRST_MS: u64 = 10;
const SEND_BACKOFF_LAST_MS: u64 = 1_000;
const SEND_BACKOFF_FACTOR: f32 = 2.0;
/// Builds the reply to a client's settings. `is_fifo` selects ordered consumption for all of its topics.
pub(crate) fn negotiate(mut settings: Settings, is_fifo: bool, group: &GroupConfig) -> Settings {
    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            publishing.max_body_size = i32::try_from(BODY_BYTES_MAX).unwrap_or(i32::MAX);
            publishing.validate_message_type = true;
            settings.backoff_policy = Some(send_policy());
        }
        Some(PubSub::Subscription(subscription)) => {
            subscription.fifo = Some(is_fifo);
            subscription.receive_batch_size = i32::try_from(RECEIVE_BATCH_MAX).ok();
            subscription.long_polling_timeout = Some(to_duration(POLL_MS));
            subscription.lite_subscription_quota = Some(group.lite_quota());
            subscription.max_lite_topic_size = i32::try_from(LITE_TOPIC_BYTES_MAX).ok();
            let client_max = settings.backoff_policy.as_ref().map(|policy| policy.max_attempts);
            let client_max =
                client_max.and_then(|attempts| u32::try_from(attempts).ok()).filter(|attempts| *attempts > 0);
            let is_node_js = settings.user_agent.as_ref().is_some_and(|agent| agent.language() == Language::NodeJs);
            settings.backoff_policy = Some(consume_policy(group, attempts_max(group, client_max), is_node_js));
        }
        None => {}
    }
    settings.metric = Some(Metric { on: false, endpoints: None });
    settings
}

/// Clients fail when a producer's policy is not exponential.
fn send_policy() -> RetryPolicy {
    let backoff = ExponentialBackoff {
        initial: Some(to_duration(SEND_BACKOFF_FIRST_MS)),
        max: Some(to_duration(SEND_BACKOFF_LAST_MS)),
        multiplier: SEND_BACKOFF_FACTOR,
    };
    RetryPolicy { max_attempts: SEND_ATTEMPTS_MAX, strategy: Some(Strategy::ExponentialBackoff(backoff)) }
}

fn consume_policy(group: &GroupConfig, attempts_max: u32, is_node_js: bool) -> RetryPolicy {
    let strategy = match group.retry_policy() {
        // The Node.js client reads max attempts only from an exponential policy. Otherwise it tries FIFO messages only
        // once.
        duolog_types::RetryPolicy::Customized(delays) if is_node_js => {
            Strategy::ExponentialBackoff(ExponentialBackoff {
                initial: delays.first().copied().map(to_duration),
                max: delays.last().copied().map(to_duration),
                multiplier: 2.0,
            })
        }
        duolog_types::RetryPolicy::Customized(delays) => {
            Strategy::CustomizedBackoff(CustomizedBackoff { next: delays.into_iter().map(to_duration).collect() })
        }
        duolog_types::RetryPolicy::Exponential { initial_ms, max_ms, multiplier } => {
            Strategy::ExponentialBackoff(ExponentialBackoff {
                initial: Some(to_duration(initial_ms)),
                max: Some(to_duration(max_ms)),
                multiplier,
            })
        }
    };
    RetryPolicy { max_attempts: i32::try_from(attempts_max).unwrap_or(i32::MAX), strategy: Some(strategy) }
}

/// Delivery attempts before a message becomes a dead letter: the group's config, else the consumer's setting.
pub(crate) fn attempts_max(group: &GroupConfig, client_max: Option<u32>) -> u32 {
    group.attempts_max().or(client_max).unwrap_or(ATTEMPTS_MAX)
}

/// Whether a group consumes a topic's message groups in order, polling each partition separately.
pub(crate) fn is_in_order(group: &GroupConfig, topic: &TopicView) -> bool {
    match group.order() {
        ConsumptionOrder::Topic => topic.config.message_type() == MessageType::Fifo,
        ConsumptionOrder::Fifo => true,
        ConsumptionOrder::Concurrent => false,
    }
}

/// Whether a group subscribes to the lite topics of a topic. Each of its consumers then polls all partitions.
pub(crate) fn is_lite(group: &GroupConfig, topic: &TopicView) -> bool {
    group.lite_parent() == Some(topic.name.as_str()) && topic.config.message_type() == MessageType::Lite
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{ClientType, Publishing, Resource, Subscription, Ua};

    #[test]
    fn producer_keeps_own_settings_and_receives_limits() {
        let topics = vec![Resource { resource_namespace: String::new(), name: "t".to_owned() }];
        let publishing = Publishing { topics: topics.clone(), ..Publishing::default() };
        let mut requested = Settings { pub_sub: Some(PubSub::Publishing(publishing)), ..Settings::default() };
        requested.set_client_type(ClientType::Producer);
        let negotiated = negotiate(requested, false, &GroupConfig::default());
        assert_eq!(negotiated.client_type(), ClientType::Producer);
        let Some(PubSub::Publishing(publishing)) = negotiated.pub_sub else { panic!("the variant must not change") };
        assert_eq!((publishing.topics, publishing.max_body_size), (topics, 4 << 20));
        let policy = negotiated.backoff_policy.unwrap();
        assert!(matches!(policy.strategy, Some(Strategy::ExponentialBackoff(_))));
        assert_eq!(policy.max_attempts, 3);
    }

    #[test]
    fn consumer_receives_order_and_backoff_settings() {
        let requested =
            Settings { pub_sub: Some(PubSub::Subscription(Subscription::default())), ..Settings::default() };
        let negotiated = negotiate(requested.clone(), true, &GroupConfig::default());
        let Some(PubSub::Subscription(subscription)) = negotiated.pub_sub else {
            panic!("the variant must not change")
        };
        assert_eq!((subscription.fifo, subscription.receive_batch_size), (Some(true), Some(32)));
        assert_eq!(negotiated.backoff_policy.as_ref().unwrap().max_attempts, 17);
        assert!(matches!(negotiated.backoff_policy.unwrap().strategy, Some(Strategy::CustomizedBackoff(_))));
        let user_agent = Some(Ua { language: Language::NodeJs.into(), ..Ua::default() });
        let node_js = negotiate(Settings { user_agent, ..requested.clone() }, true, &GroupConfig::default());
        assert!(matches!(node_js.backoff_policy.unwrap().strategy, Some(Strategy::ExponentialBackoff(_))));
        let own = Settings { backoff_policy: Some(RetryPolicy { max_attempts: 3, strategy: None }), ..requested };
        assert_eq!(negotiate(own.clone(), false, &GroupConfig::default()).backoff_policy.unwrap().max_attempts, 3);
        let group = GroupConfig::new([("retry.max.times", "1"), ("retry.policy", "exponential")]).unwrap();
        let policy = negotiate(own, false, &group).backoff_policy.unwrap();
        assert_eq!(policy.max_attempts, 2, "the group config takes precedence");
        assert!(matches!(policy.strategy, Some(Strategy::ExponentialBackoff(_))));
    }
}
