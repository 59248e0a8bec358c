//! `duolog cluster recover`.

use clap::Args;
use duolog_replication::admin::{AdminReply, AdminRequest};

use super::{AdminClient, node_address, unexpected};
use crate::output::Out;
use crate::run::confirm;
use crate::security::TlsArgs;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster recover --node 10.0.0.1:7070                  # dry run: reports the possible data loss
  duolog cluster recover --node 10.0.0.1:7070 --accept-loss    # confirms, then lets the node vote again")]
pub struct RecoverCommand {
    /// Inter-node (gRPC) address of the guarded node.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7070", value_parser = node_address)]
    node: String,
    /// Accept the reported data loss.
    #[arg(long)]
    accept_loss: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

pub async fn run(command: RecoverCommand) -> anyhow::Result<()> {
    let RecoverCommand { node, accept_loss, yes, tls } = command;
    let client = AdminClient::new(vec![node.clone()], &tls)?;
    let mut out = Out::default();
    // Reports an unreachable node with a hint.
    client.status().await?;
    let AdminReply::Done { lines } = client.send(&node, &AdminRequest::RecoverPreview).await? else {
        return Err(unexpected(&node));
    };
    if lines.is_empty() {
        return out.line("this node is not guarded: nothing to recover");
    }
    for line in &lines {
        out.line(line)?;
    }
    if !accept_loss {
        return out.line("nothing was changed; with --accept-loss the node votes again and this loss is accepted");
    }
    if !yes {
        confirm("this permanently accepts the data loss above", "accept")?;
    }
    client.send(&node, &AdminRequest::RecoverAcceptLoss).await?;
    out.line("the node votes again; repeat this for other guarded nodes (duolog cluster status)")
}
