//! What a client's settings say about it, for listings.

use std::collections::BTreeMap;

use duolog_broker::clients::Expression;
use duolog_types::TimestampMs;

use crate::grpc::names;
use crate::proto::settings::PubSub;
use crate::proto::{FilterType, Language, Settings};

/// The bytes of one client's topic names and filters. A filter that does not fit is shown as `…`.
const FILTER_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Profile {
    /// By its name in the remoting protocol.
    pub(super) language: &'static str,
    pub(super) version: String,
    pub(super) started_at: TimestampMs,
    filters: BTreeMap<String, Expression>,
}

impl Profile {
    pub(crate) fn of(settings: &Settings, now: TimestampMs) -> Self {
        let agent = settings.user_agent.clone().unwrap_or_default();
        let language = match agent.language() {
            Language::Golang => "GO",
            Language::DotNet => "DOTNET",
            Language::Unspecified => "OTHER",
            other => other.as_str_name(),
        };
        let mut filters = BTreeMap::new();
        let mut bytes = 0;
        if let Some(PubSub::Subscription(subscription)) = &settings.pub_sub {
            for entry in &subscription.subscriptions {
                let Ok(topic) = names::topic(entry.topic.as_ref()) else { continue };
                let filter = entry.expression.as_ref().filter(|filter| !filter.expression.is_empty());
                let text = filter.map_or("*", |filter| filter.expression.as_str());
                if bytes + topic.len() + text.len() <= FILTER_BYTES_MAX {
                    bytes += topic.len() + text.len();
                    let is_sql = filter.is_some_and(|filter| filter.r#type() == FilterType::Sql);
                    filters.insert(topic, Expression { text: text.to_owned(), is_sql });
                }
            }
        }
        Self { language, version: format!("{:.32}", agent.version), started_at: now, filters }
    }

    pub(super) fn filter(&self, topic: &str) -> Expression {
        self.filters.get(topic).cloned().unwrap_or_else(|| Expression { text: "…".to_owned(), is_sql: false })
    }
}
