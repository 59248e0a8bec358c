//! `duolog cluster drain`.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{Drain, Outcome, StopCheck};

use super::{CommonArgs, member};
use crate::connection::Retry;

/// The node responds when it has transferred its leaderships.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// Every election restarts the wait for the route refresh.
const WAITS_MAX: u32 = 5;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster drain --id 2            # before maintenance: clients move without waiting for an election
  duolog cluster drain --id 2 --undo     # afterwards

A drained node still replicates, votes and accepts requests. It becomes leader only if no other node can. It stays
drained across restarts, and its replicas are not replaced while it is down.
The command fails unless the node can stop now: see `duolog cluster can-stop`.
If the cluster has RocketMQ clients, the command waits until they have refreshed their routes: 35 s by default.")]
pub struct DrainCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node to drain.
    #[arg(long)]
    id: u64,
    /// Undo the drain, so that the node becomes leader again where it is preferred.
    #[arg(long)]
    undo: bool,
    /// Drain the node even if it cannot stop now.
    #[arg(long, conflicts_with = "undo")]
    force: bool,
    /// Do not wait for RocketMQ clients to refresh their routes.
    #[arg(long, conflicts_with = "undo")]
    no_wait: bool,
}

pub async fn run(command: DrainCommand) -> anyhow::Result<()> {
    let DrainCommand { common, id, undo, force, no_wait } = command;
    let (api, cluster) = common.connect().await?;
    member(&cluster, id)?;
    let once = api.with(api.limit().max(DRAIN_LIMIT), Retry::Never);
    let outcome: Outcome = once.post(&format!("/nodes/{id}/drain"), &Drain { drained: !undo, force }).await?;
    if undo || no_wait {
        return common.print(&outcome);
    }
    let mut waits = 0;
    loop {
        let check: StopCheck = api.get(&format!("/nodes/{id}/can-stop")).await?;
        if check.route_refresh_wait_ms == 0 {
            // Another node may have failed during the wait.
            ensure!(
                waits == 0 || force || check.can_stop,
                "node {id} was drained, but it cannot stop now: {}. Wait with `duolog cluster can-stop`",
                check.reasons.join("; ")
            );
            return common.print(&outcome);
        }
        ensure!(
            waits < WAITS_MAX,
            "node {id} was drained, but the routes of RocketMQ clients may still name it, because the leaders have not settled: check `duolog cluster status`, and repeat the command"
        );
        let seconds = check.route_refresh_wait_ms.div_ceil(1_000);
        crate::note!("waiting {seconds} s for RocketMQ clients to refresh their routes\n");
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        waits += 1;
    }
}
