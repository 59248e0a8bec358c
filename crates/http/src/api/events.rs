//! The event history.

use duolog_admin_api::{EventList, EventQuery};
use duolog_types::AclOperation::{Describe, DescribeConfigs};
use duolog_types::Action;
use duolog_types::events::{Category, Description, Subject};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Query};
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(list_events));
}

/// The newest events of all nodes that respond. An event of the category `config` needs DESCRIBE_CONFIGS on its resource.
#[utoipa::path(get, path = "/cluster/events", params(EventQuery), responses((status = 200, body = EventList)))]
async fn list_events(node: NodeHandles, caller: Caller, Query(query): Query<EventQuery>) -> ApiResult<Json<EventList>> {
    let selection = query.selection().map_err(ApiError::invalid)?;
    if let Some(topic) = &query.topic {
        caller.authorize(Action::on_topic(DescribeConfigs, topic))?;
    }
    let (mut timeline, warnings) = node.broker.cluster_events(selection).await;
    timeline.events.retain(|event| is_visible(&caller, &event.description));
    Ok(Json(EventList::new(timeline, warnings)))
}

fn is_visible(caller: &Caller, event: &Description) -> bool {
    match &event.subject {
        Subject::Topic(topic) => caller.may(Action::on_topic(DescribeConfigs, topic)),
        Subject::ConsumerGroup(group) => caller.may(Action::on_group(DescribeConfigs, group)),
        _ => event.category != Category::Config || caller.may(Action::on_cluster(DescribeConfigs)),
    }
}
