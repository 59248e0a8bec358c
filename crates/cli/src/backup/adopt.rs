//! `duolog backup adopt-bucket`.

use duolog_admin_api::Outcome;

use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::run::confirm;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  duolog backup adopt-bucket

A cluster stops its uploads if the bucket lacks its objects, because a wrong URL or a missing mount looks the same.
Use this command only if the old contents are lost or no longer needed.

A cluster stops deleting if it went back in time, or if a copy of it uses the bucket. Stop that copy first. The command
then keeps the other writer's backups until you delete them, and lets the collector delete its other objects.")]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(Args { connection, output, yes }: Args) -> anyhow::Result<()> {
    let api = connection.api().await?;
    if !yes {
        confirm(
            "the cluster forgets the backups that the bucket lacks, and deletes the objects that no backup and none of its \
             topics needs; no copy of the cluster may use the bucket",
            "adopt",
        )?;
    }
    let outcome: Outcome = api.post("/bucket/adoption", &()).await?;
    output.print(&outcome, &outcome.lines.join("\n"))
}
