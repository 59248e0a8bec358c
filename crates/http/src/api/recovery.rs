//! The recovery from a lost quorum.

use duolog_admin_api::{LostQuorum, RecoverCluster, Recovery, SurvivingReplica};
use duolog_broker::api::TopicView;
use duolog_cluster::admin::{Rebuild, Survivor};
use duolog_types::AclOperation::Alter;
use duolog_types::{BrokerGroupId, NodeId, list};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::ApiResult;
use crate::extract::Json;
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Alter), route!(recover_cluster));
}

/// Lists the broker groups without a quorum. With `accept_loss`, it fences the lost nodes and rebuilds each group from its best
/// survivor. A repeated request completes an interrupted one.
#[utoipa::path(post, path = "/cluster/recovery", request_body = RecoverCluster, responses((status = 200, body = Recovery)))]
async fn recover_cluster(
    node: NodeHandles,
    caller: Caller,
    Json(body): Json<RecoverCluster>,
) -> ApiResult<Json<Recovery>> {
    caller.set_preview(!body.accept_loss);
    let call = Rebuild { lost: body.lost_nodes.into_iter().map(NodeId).collect(), accept_loss: body.accept_loss };
    let plan = node.calls.call(node.node_id, call).await?;
    if body.accept_loss && plan.is_needed {
        caller.changed(format!(
            "fenced nodes {}, and rebuilt broker groups {}",
            list(&plan.lost),
            list(plan.groups.keys())
        ));
    }
    let mut topics = node.broker.metadata().topics().await;
    topics.retain(|topic| caller.sees(&topic.name));
    Ok(Json(Recovery {
        is_needed: plan.is_needed,
        lost_nodes: plan.lost.iter().map(|id| id.0).collect(),
        emptied_nodes: plan.emptied.iter().map(|id| id.0).collect(),
        broker_groups: plan.groups.into_iter().map(|(group, best)| describe(group, best, &topics)).collect(),
    }))
}

fn describe(group: BrokerGroupId, best: Option<Survivor>, topics: &[TopicView]) -> LostQuorum {
    let hosted = |topic: &TopicView| {
        let partitions = topic.partitions.iter().filter(|partition| partition.broker_group == group);
        (topic.name.clone(), Vec::from_iter(partitions.map(|partition| partition.partition)))
    };
    LostQuorum {
        broker_group: group.0,
        survivor: best.map(|best| SurvivingReplica {
            node_id: best.replica.node().0,
            last_index: best.last.map_or(0, |(_, index)| index.0),
            was_leader: best.is_leader,
            leader_silence_ms: best.leader_silence_ms,
        }),
        partitions: topics.iter().map(hosted).filter(|(_, partitions)| !partitions.is_empty()).collect(),
    }
}
