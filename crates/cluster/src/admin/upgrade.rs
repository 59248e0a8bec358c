//! The admin calls that show and raise the feature level. Any node serves them.
//!
//! ```text
//!  every build supports it ─▶ every node.json has it ─▶ the topology has it ─▶ every broker group has applied it
//! ```
//!
//! Invariant: nothing is written at a level before every member refuses to start with a build that lacks it.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FeatureLevel, NodeId, VERSION, list};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{AdminError, AdminService};
use crate::control::calls::{Call, CallOptions, CallResult, Calls};

/// How long a raise waits for the broker groups. It spans an election.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The levels of a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeLevels {
    /// The version of its build.
    pub version: String,
    /// The highest level of its build.
    pub highest: FeatureLevel,
    /// The level of its data directory.
    pub stored: FeatureLevel,
    incarnation: String,
    replicas: BTreeMap<BrokerGroupId, FeatureLevel>,
}

/// The levels of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Levels {
    /// The cluster's level.
    pub level: FeatureLevel,
    /// Every member; `None` if it did not respond.
    pub nodes: BTreeMap<NodeId, Option<NodeLevels>>,
    /// The highest level that a replica of each group has applied; `None` if none responded.
    pub groups: BTreeMap<BrokerGroupId, Option<FeatureLevel>>,
}

impl Levels {
    /// The highest level that all members support; `None` unless all have responded.
    #[must_use]
    pub fn available(&self) -> Option<FeatureLevel> {
        self.nodes.values().map(|node| node.as_ref().map(|node| node.highest)).min().flatten()
    }

    /// Whether all broker groups have the cluster's level, and no raise was interrupted.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.groups_below(self.level).is_empty() && self.nodes.values().flatten().all(|node| node.stored <= self.level)
    }

    fn groups_below(&self, level: FeatureLevel) -> Vec<BrokerGroupId> {
        self.groups.iter().filter(|(_, applied)| **applied < Some(level)).map(|(id, _)| *id).collect()
    }

    /// Checks that every member supports a level.
    fn check(&self, level: FeatureLevel) -> Result<(), AdminError> {
        let mut too_old = Vec::new();
        let mut silent = Vec::new();
        for (id, node) in &self.nodes {
            match node {
                Some(NodeLevels { version, highest, .. }) if *highest < level => {
                    too_old.push(format!("node {id} runs Duolog {version} with levels up to {highest}"));
                }
                Some(_) => {}
                None => silent.push(format!("node {id} does not respond")),
            }
        }
        let (error, remedy): (fn(String) -> AdminError, _) = match (too_old.is_empty(), silent.is_empty()) {
            (true, true) => return Ok(()),
            (true, false) => (AdminError::Unavailable, "Start or remove such a node first"),
            (false, _) => (AdminError::Rejected, "Run a version with that level on every node first"),
        };
        let problems = [too_old, silent].concat().join("; ");
        Err(error(format!("cannot raise the feature level to {level}: {problems}. {remedy}")))
    }
}

/// Returns the levels of the called node. Like every request, it makes that node store the caller's level first.
#[derive(Serialize, Deserialize)]
pub(super) struct DescribeNodeLevels;

impl Call for DescribeNodeLevels {
    const NAME: &'static str = "admin.describe_node_levels";
    type Service = AdminService;
    type Response = NodeLevels;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(2))
    }

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        Ok(NodeLevels {
            version: VERSION.to_owned(),
            highest: FeatureLevel::highest(),
            stored: shared.identity.level(),
            incarnation: shared.identity.get().incarnation.0,
            replicas: shared.groups().map(|group| (group.id(), group.applied_level())).collect(),
        })
    }
}

/// Returns the levels of the cluster. It needs no quorum.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeLevels;

impl Call for DescribeLevels {
    const NAME: &'static str = "admin.describe_levels";
    type Service = AdminService;
    type Response = Levels;

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        survey(service).await
    }
}

/// Raises the cluster's level, and waits until every broker group has applied it. A repetition completes an interrupted raise.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The new level; `None` for the highest that any member supports.
    pub level: Option<FeatureLevel>,
    /// Whether to only check that every member supports it.
    pub dry_run: bool,
}

impl Call for RaiseLevel {
    const NAME: &'static str = "admin.raise_level";
    type Service = AdminService;
    type Response = Levels;

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        service.0.current_topology().await?;
        let levels = survey(service).await?;
        let newest = levels.nodes.values().flatten().map(|node| node.highest).max();
        let current = levels.level;
        let level = self.level.or(newest).unwrap_or(levels.level);
        if level < current {
            return Err(AdminError::Rejected(format!(
                "the cluster has feature level {current}, and cannot return to {level}: restore a backup of that level instead"
            )));
        }
        if level > current {
            levels.check(level)?;
        }
        if self.dry_run {
            return Ok(levels);
        }
        if level > current {
            commit(service, level).await.map_err(|reason| unfinished(level, &reason))?;
        }
        wait_applied(service, level).await
    }
}

async fn survey(AdminService(shared): &AdminService) -> Result<Levels, AdminError> {
    let topology = shared.topology();
    if topology.version == 0 {
        return Err(AdminError::Unavailable("the cluster is still starting: retry".to_owned()));
    }
    let members = topology.nodes.keys().copied().collect();
    let mut responses = Calls(shared.clone()).call_each(members, DescribeNodeLevels).await.responses;
    let applied = |group| responses.values().filter_map(|node| node.replicas.get(group)).max().copied();
    let groups: BTreeMap<_, _> = topology.groups.keys().map(|group| (*group, applied(group))).collect();
    // This node's catalog may lag.
    let level = groups.values().flatten().copied().fold(topology.feature_level, Ord::max);
    Ok(Levels { level, groups, nodes: topology.nodes.keys().map(|id| (*id, responses.remove(id))).collect() })
}

/// Stores a level on every member, and then in the topology. The compare-and-set notices a node that has joined meanwhile.
async fn commit(service: &AdminService, level: FeatureLevel) -> Result<(), String> {
    service.0.identity.raise_level(level).map_err(|error| error.to_string())?;
    let nodes = survey(service).await.map_err(|error| error.to_string())?.nodes;
    let raise = |topology: &mut Topology| {
        for id in topology.nodes.keys() {
            let node = nodes.get(id).and_then(Option::as_ref);
            if !node.is_some_and(|node| node.stored >= level && topology.is_member(*id, &node.incarnation)) {
                return Err(format!("node {id} has not confirmed it"));
            }
        }
        topology.feature_level = topology.feature_level.max(level);
        Ok(())
    };
    service.0.update_topology(raise).await.map_err(|error| error.to_string())
}

async fn wait_applied(service: &AdminService, level: FeatureLevel) -> Result<Levels, AdminError> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        let levels = survey(service).await?;
        let waiting = levels.groups_below(level);
        if waiting.is_empty() {
            return Ok(levels);
        }
        if Instant::now() >= deadline {
            return Err(unfinished(level, &format!("broker groups {} have not applied it", list(waiting))));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn unfinished(level: FeatureLevel, reason: &str) -> AdminError {
    AdminError::TimedOut(format!(
        "the raise to feature level {level} has begun, but is not complete: {reason}. Roll no node back, and repeat the command"
    ))
}
