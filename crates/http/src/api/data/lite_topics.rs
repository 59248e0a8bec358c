//! The lite topics of a topic, a page at a time.

use duolog_admin_api::{LiteTopic, LiteTopicQuery, LiteTopics};
use duolog_broker::BrokerError;
use duolog_broker::admin::lite_topics;
use duolog_broker::api::GroupId;
use duolog_types::{AclOperation, Action, MessageType};

use super::{Context, at_most, topic};
use crate::error::{ApiError, ApiResult};

const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 1_000;

pub(super) async fn list(context: &Context, name: &str, query: LiteTopicQuery) -> ApiResult<LiteTopics> {
    let view = topic(context, AclOperation::Describe, name)?;
    if let Some(group) = &query.group {
        context.caller.authorize(Action::on_group(AclOperation::Describe, group))?;
    }
    if view.config.message_type() != MessageType::Lite {
        return Err(ApiError::invalid(format!("topic {name:?} has no lite topics: its message.type is not LITE")));
    }
    let limit = at_most("limit", query.limit.unwrap_or(LIMIT_DEFAULT), LIMIT_MAX)? as usize;
    let from = query.from.unwrap_or_default();
    let group = query.group.map(GroupId);
    let page = lite_topics::list(context.node.broker.operations(), &view, from, limit, group).await;
    let rows = page.lite_topics.into_iter().map(|row| LiteTopic {
        name: row.name,
        partition: row.partition,
        first_offset: row.offsets.start.0,
        end_offset: row.offsets.end.0,
        last_message_ms: row.last_arrival.0,
        subscribers: row.subscribers,
        lag: row.lag,
    });
    let warning = |(host, error): (_, BrokerError)| {
        format!("the lite topics of broker group {host} are missing: {}", ApiError::from(error))
    };
    Ok(LiteTopics {
        lite_topics: rows.collect(),
        next: page.next,
        warnings: page.failures.into_iter().map(warning).collect(),
    })
}
