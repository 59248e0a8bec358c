//! `duolog cluster recover`.

use clap::Args;
use duolog_admin_api::Outcome;
use serde_json::json;

use super::{CommonArgs, member};
use crate::connection::Retry;
use crate::terminal::output::Out;
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster recover --id 1                  # dry run: reports the possible data loss
  duolog cluster recover --id 1 --accept-loss    # confirms, then lets the node vote again")]
pub struct RecoverCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the guarded node.
    #[arg(long)]
    id: u64,
    /// Accept the reported data loss.
    #[arg(long)]
    accept_loss: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(command: RecoverCommand) -> anyhow::Result<()> {
    let RecoverCommand { common, id, accept_loss, yes } = command;
    let ((api, cluster), output) = (common.connect().await?, common.output);
    member(&cluster, id)?;
    let (api, path) = (api.with(api.limit(), Retry::Never), format!("/nodes/{id}/recovery"));
    let Outcome { lines } = api.get(&path).await?;
    let result = |accepted: bool| json!({"guarded": !lines.is_empty(), "at_risk": lines, "accepted": accepted});
    if lines.is_empty() {
        return output.print(&result(false), &format!("node {id} is not guarded: nothing to recover"));
    }
    if !output.is_json() {
        Out::default().line(&lines.join("\n"))?;
    } else if accept_loss && !yes {
        crate::note!("{}\n", lines.join("\n"));
    }
    if !accept_loss {
        let line = "nothing was changed; with --accept-loss the node votes again and this loss is accepted";
        return output.print(&result(false), line);
    }
    if !yes {
        confirm("this permanently accepts the data loss above", "accept")?;
    }
    api.post::<Outcome>(&path, &()).await?;
    output.print(&result(true), "the node votes again; repeat this for other guarded nodes (duolog cluster status)")
}
