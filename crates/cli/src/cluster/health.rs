//! `duolog cluster health`: a status, its reasons, and an exit code for scripts and probes.

use std::time::{Duration, Instant};

use clap::Args;
use duolog_admin_api::{BrokerGroup, Cluster, Error, Health, HealthStatus, Problem};

use super::CommonArgs;
use crate::connection::is_outage;
use crate::terminal::exit::Exit;
use crate::terminal::output::word;

/// How long the command waits for an election.
const ELECTION_LIMIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster health
  duolog cluster health -b 10.0.0.1:8090,10.0.0.2:8090 || page-oncall

Exit codes:
  0  healthy: every broker group has a leader, every voter is in sync and fit to lead, no node is guarded
  1  degraded: all groups are available, but a node is unreachable, not in sync, guarded or unfit; another failure may cause an outage
  2  unavailable: a broker group has no leader, no quorum, or is read-only because disks are full; or no node is reachable
A node that cannot use the bucket of its tiered records, or whose reads keep failing, also degrades the cluster.
Any other problem of the bucket, of the backup schedule or of a link is a warning, and so is a loss report.
A warning does not change the exit code.
While a broker group has a reachable majority but no leader, the command waits up to 5 s for the election.
A failed login or a missing permission is an error: the command prints no verdict, and its exit code is 1.")]
pub struct HealthCommand {
    #[command(flatten)]
    common: CommonArgs,
}

pub async fn run(HealthCommand { common }: HealthCommand) -> anyhow::Result<Exit> {
    let health = match after_elections(&common).await {
        Ok(cluster) => cluster.health,
        Err(error) if error.downcast_ref::<Error>().is_some_and(is_outage) => {
            let status = HealthStatus::Unavailable;
            Health { status, problems: vec![Problem { status, message: error.to_string() }] }
        }
        Err(error) => return Err(error),
    };
    let text = health.problems.iter().fold(word(health.status), |text, problem| {
        let label = if problem.status == HealthStatus::Healthy { "warning: " } else { "" };
        format!("{text}\n  {label}{}", problem.message)
    });
    common.output.print(&health, &text)?;
    Ok(match health.status {
        HealthStatus::Healthy => Exit::Success,
        HealthStatus::Degraded => Exit::Degraded,
        HealthStatus::Unavailable => Exit::Unavailable,
    })
}

/// The cluster's state once no election is in progress, or after [`ELECTION_LIMIT`].
pub(super) async fn after_elections(common: &CommonArgs) -> anyhow::Result<Cluster> {
    let (api, mut cluster) = common.connect().await?;
    let end = Instant::now() + ELECTION_LIMIT;
    while cluster.broker_groups.iter().any(is_electing) && Instant::now() < end {
        tokio::time::sleep(POLL_INTERVAL).await;
        cluster = api.get("/cluster").await?;
    }
    Ok(cluster)
}

/// Whether the group has no leader, although its voters can elect one. Guarded voters can only while all are reachable.
pub(super) fn is_electing(group: &BrokerGroup) -> bool {
    let voters = || group.replicas.iter().filter(|replica| replica.voter);
    let unguarded = voters().filter(|replica| replica.reachable && replica.guarded != Some(true));
    let can_elect = unguarded.count() > voters().count() / 2 || voters().all(|replica| replica.reachable);
    group.leader.is_none() && has_reachable_majority(group) && can_elect
}

pub(super) fn has_reachable_majority(group: &BrokerGroup) -> bool {
    let voters = || group.replicas.iter().filter(|replica| replica.voter);
    voters().filter(|replica| replica.reachable).count() > voters().count() / 2
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn guarded_voters_elect_only_while_all_are_reachable() {
        // A voter is up, guarded or down.
        for (voters, expected) in
            [("uud", true), ("ggg", true), ("ugg", true), ("ugd", false), ("ggd", false), ("udd", false)]
        {
            let replica =
                |state| json!({ "node_id": 0, "voter": true, "reachable": state != 'd', "guarded": state == 'g' });
            let replicas = Vec::from_iter(voters.chars().map(replica));
            let group = json!({ "id": 0, "term": 1, "status": "unavailable", "partitions": 0, "replicas": replicas });
            assert_eq!(is_electing(&serde_json::from_value(group).unwrap()), expected, "{voters}");
        }
    }
}
