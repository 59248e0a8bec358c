//! `duolog cluster health`: a status, its reasons, and an exit code for scripts and probes.

use clap::Args;
use duolog_admin_api::{Error, HealthStatus};
use serde_json::json;

use super::CommonArgs;
use crate::connection::is_outage;
use crate::exit::Exit;
use crate::output::word;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster health
  duolog cluster health -b 10.0.0.1:8090,10.0.0.2:8090 || page-oncall

Exit codes:
  0  healthy: every broker group has a leader, every voter is reachable, caught up and has free disk space, no node is guarded
  1  degraded: all groups are available, but a node is unreachable, lagging, guarded or low on disk; another failure may cause an outage
  2  unavailable: a broker group has no leader, no quorum, or is read-only because disks are full; or no node is reachable
A failed login or a missing permission is an error: the command prints no verdict, and its exit code is 1.")]
pub struct HealthCommand {
    #[command(flatten)]
    common: CommonArgs,
}

pub async fn run(HealthCommand { common }: HealthCommand) -> anyhow::Result<Exit> {
    let (status, reasons): (_, Vec<String>) = match common.connect().await {
        Ok((_, cluster)) => {
            (cluster.health.status, cluster.health.problems.into_iter().map(|problem| problem.message).collect())
        }
        Err(error) if error.downcast_ref::<Error>().is_some_and(is_outage) => {
            (HealthStatus::Unavailable, vec![error.to_string()])
        }
        Err(error) => return Err(error),
    };
    let text = reasons.iter().fold(word(status), |text, reason| format!("{text}\n  {reason}"));
    common.output.print(&json!({"health": status, "reasons": reasons}), &text)?;
    Ok(match status {
        HealthStatus::Healthy => Exit::Success,
        HealthStatus::Degraded => Exit::Degraded,
        HealthStatus::Unavailable => Exit::Unavailable,
    })
}
