//! The admission of a node that has an empty data directory. Any member can decide it.
//!
//! Admission only registers the node in the topology. The balancer then gives it replicas, under new replica ids.

use duolog_raft::transport::{client, codec};
use duolog_raft::types::type_config::Member;
use duolog_security::audit::{Change, Outcome};
use duolog_types::topology::Topology;
use duolog_types::{FeatureLevel, NodeId, Principal, Session};
use futures_util::future::join_all;
use tonic::Status;

use crate::control::Shared;
use crate::control::topology::TopologyError;

/// Why a node was not admitted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdmissionError {
    /// A running member has its id.
    #[error(
        "node {0} already runs at {1} with another data directory: choose another node_id, or stop that node first"
    )]
    IdInUse(NodeId, String),
    /// An operator must act.
    #[error("{0}")]
    Rejected(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<AdmissionError> for Status {
    fn from(error: AdmissionError) -> Self {
        match error {
            AdmissionError::IdInUse(..) => Self::already_exists(error.to_string()),
            AdmissionError::Rejected(reason) => Self::failed_precondition(reason),
            AdmissionError::Unavailable(reason) => Self::unavailable(reason),
        }
    }
}

/// Serves a node's own request. Without `auto_join`, anyone may have sent it, so only a member's id and address are accepted.
pub(crate) async fn join(shared: &Shared, node: NodeId, member: Member) -> Result<(), AdmissionError> {
    let has_address = |known: Member| known.host == member.host && known.grpc_port == member.grpc_port;
    let session = Session {
        principal: Principal::Node,
        host: member.host.as_str().into(),
        listener: "grpc".into(),
        user_groups: None,
    };
    let values = format!("node={node} address={member}");
    let describe = |mut change: Change| {
        change.values.push(&values);
        change
    };
    let is_new = !shared.topology().is_member(node, &member.incarnation);
    // A node repeats its request until it is admitted.
    let attempt = Change::recurring(&session, "Join", node.0).filter(|_| is_new).map(describe);
    let result = if !shared.options.auto_join && !shared.known_member(node).is_some_and(has_address) {
        let reason = format!("not a member yet; add this node with: duolog cluster add-node --id {node}");
        Err(AdmissionError::Rejected(reason))
    } else {
        admit(shared, node, member).await
    };
    let has_joined = is_new && result.is_ok();
    if let Some(change) = attempt.or_else(|| has_joined.then(|| describe(Change::new(&session, "Join")))) {
        change.finish(match &result {
            Ok(()) => Outcome::Succeeded,
            Err(AdmissionError::Unavailable(_)) => Outcome::Unknown,
            Err(AdmissionError::IdInUse(..) | AdmissionError::Rejected(_)) => Outcome::Failed,
        });
    }
    result
}

/// Registers a node, in place of an earlier data directory with its id. It is idempotent.
pub(crate) async fn admit(shared: &Shared, node: NodeId, member: Member) -> Result<(), AdmissionError> {
    let checked = shared.topology();
    if checked.version == 0 {
        return Err(AdmissionError::Unavailable("the cluster is still starting".to_owned()));
    }
    if checked.is_member(node, &member.incarnation) {
        return Ok(());
    }
    let highest = check_identity(shared, node, &member).await?;
    let previous = checked.nodes.get(&node).map(|record| &record.member);
    if let Some(previous) = previous {
        check_replaceable(shared, &checked, node, previous).await?;
    }
    let register = |topology: &mut Topology| {
        let current = topology.nodes.get(&node).map(|record| &record.member);
        let has_changed = current != previous && !topology.is_member(node, &member.incarnation);
        if has_changed || topology.departed.contains_key(&member.incarnation) {
            return Err(format!("the cluster's record of node {node} has changed meanwhile; retry"));
        }
        if highest < topology.feature_level {
            return Err(format!(
                "node {node} does not support feature level {}: start it with a newer version",
                topology.feature_level
            ));
        }
        topology.register(node, member.clone());
        if shared.system().injected_bugs().reused_replica_ids() {
            topology.nodes.entry(node).and_modify(|record| record.first_replica_number = 0);
        }
        Ok(())
    };
    if let Err(TopologyError::Rejected(reason) | TopologyError::Unavailable(reason)) =
        shared.update_topology(register).await
    {
        return Err(AdmissionError::Unavailable(reason));
    }
    tracing::info!(%node, address = %member, replaces_directory = previous.is_some(), "admitted a node");
    Ok(())
}

/// Checks that the node runs at the address that it has announced. Returns the highest level of its build.
async fn check_identity(shared: &Shared, node: NodeId, announced: &Member) -> Result<FeatureLevel, AdmissionError> {
    let reply = client::probe(shared.dialer.connect(node, announced), Default::default()).await.map_err(|status| {
        let cause = status.message();
        AdmissionError::Unavailable(format!(
            "node {node} is unreachable at {announced} ({cause}); it must be running to join: nothing was changed"
        ))
    })?;
    let own = shared.identity.get();
    let is_of_other = !reply.cluster_id.is_empty() && Some(&reply.cluster_id) != own.cluster_id.as_ref();
    let problem = if reply.node_id != node.0 || i32::try_from(node.0).is_err() {
        format!("{announced} is node {}, not node {node}: check [[nodes]]", reply.node_id)
    } else if reply.cluster_name != own.cluster_name || is_of_other {
        format!("node {node} belongs to another cluster ({:?}): check cluster_name and data_dir", reply.cluster_name)
    } else if reply.incarnation != announced.incarnation {
        format!(
            "node {node} at {announced} has a different data directory than it announced; check its address and retry"
        )
    } else {
        return Ok(codec::level_from_wire(reply.highest_level));
    };
    Err(AdmissionError::Rejected(format!("{problem}: nothing was changed")))
}

/// Checks that the cluster can do without a node's previous data directory, which can never return afterwards.
async fn check_replaceable(
    shared: &Shared,
    topology: &Topology,
    node: NodeId,
    previous: &Member,
) -> Result<(), AdmissionError> {
    let reply = client::probe(shared.dialer.connect(node, previous), Default::default()).await;
    if reply.is_ok_and(|reply| reply.incarnation == previous.incarnation) {
        return Err(AdmissionError::IdInUse(node, previous.to_string()));
    }
    let groups: Vec<_> =
        topology.groups.keys().copied().filter(|group| topology.replica_on(*group, node).is_some()).collect();
    let leaders = join_all(groups.iter().map(|group| shared.leader_last(*group))).await;
    match groups.iter().zip(leaders).find(|(_, leader)| leader.is_none()) {
        None => Ok(()),
        Some((group, _)) => Err(AdmissionError::Unavailable(format!(
            "node {node} has lost its data directory, and broker group {group} has no leader to refill it from. Start the \
             group's other replicas, or start node {node} on its previous directory. If they are lost, run `duolog cluster recover`"
        ))),
    }
}
