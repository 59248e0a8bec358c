//! The recovery from a lost quorum.

use duolog_admin_api::{LostQuorum, RecoverCluster, Recovery, SurvivingReplica};
use duolog_broker::admin::recovery;
use duolog_cluster::admin::{LostGroup, Rebuild};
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
    let request = Rebuild { lost: body.lost_nodes.into_iter().map(NodeId).collect(), accept_loss: body.accept_loss };
    let recovery::Recovery { plan, mut topics } = node.broker.operations().recover(request).await?;
    if body.accept_loss && plan.is_needed {
        caller.changed(format!(
            "fenced nodes {}, and rebuilt broker groups {}",
            list(plan.lost.keys()),
            list(plan.groups.keys())
        ));
    }
    let has_unrepaired_topics = topics.iter().any(|repair| repair.rejection.is_some());
    topics.retain(|repair| caller.sees(&repair.topic));
    Ok(Json(Recovery {
        is_needed: plan.is_needed,
        surviving_nodes: plan.surviving.keys().map(|id| id.0).collect(),
        lost_nodes: plan.lost.keys().map(|id| id.0).collect(),
        emptied_nodes: plan.emptied.iter().map(|id| id.0).collect(),
        lost_addresses: plan.lost.iter().map(|(id, member)| (id.0, member.to_string())).collect(),
        set_aside_nodes: plan.set_aside.iter().map(|id| id.0).collect(),
        has_bucket: node.broker.replication().bucket().is_some(),
        repaired_topics: topics.iter().map(ToString::to_string).collect(),
        has_unrepaired_topics,
        broker_groups: plan.groups.into_iter().map(|(group, lost)| describe(group, lost, &caller)).collect(),
    }))
}

fn describe(group: BrokerGroupId, lost: LostGroup, caller: &Caller) -> LostQuorum {
    LostQuorum {
        broker_group: group.0,
        parent: lost.parent.map(|parent| parent.0),
        survivor: lost.survivor.map(|best| SurvivingReplica {
            node_id: best.replica.node().0,
            last_index: best.last.map_or(0, |(_, index)| index.0),
            was_leader: best.is_leader,
            leader_silence_ms: best.leader_silence_ms,
        }),
        partitions: lost.partitions.into_iter().filter(|(topic, _)| caller.sees(topic)).collect(),
    }
}
