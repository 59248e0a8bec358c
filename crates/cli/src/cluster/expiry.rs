//! `duolog cluster expiry`.

use clap::{Args, Subcommand};
use duolog_admin_api::{AlterExpiry, Expiry, Overdue, OverdueKind};

use super::{CommonArgs, PlainCommand};
use crate::terminal::output::{Out, Table, warn};
use crate::terminal::run::confirm;

const PATH: &str = "/cluster/expiry";

#[derive(Debug, Subcommand)]
pub enum ExpiryCommand {
    /// Shows whether expiry is paused, and what has passed its time limit.
    #[command(after_help = "Examples:\n  duolog cluster expiry status")]
    Status(PlainCommand),
    /// Stops all deletion by age, and compaction. Size limits still apply.
    #[command(after_help = "Examples:\n  duolog cluster expiry pause")]
    Pause(PlainCommand),
    /// Ends the pause. What is overdue is then deleted, and so is what a recovery has kept.
    #[command(after_help = "Examples:\n  duolog cluster expiry resume")]
    Resume(ResumeCommand),
}

#[derive(Debug, Args)]
pub struct ResumeCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(command: ExpiryCommand) -> anyhow::Result<()> {
    match command {
        ExpiryCommand::Status(PlainCommand { common }) => status(&common).await,
        ExpiryCommand::Pause(PlainCommand { common }) => set(&common, true).await,
        ExpiryCommand::Resume(ResumeCommand { common, yes }) => {
            if !yes {
                if !common.output.is_json() {
                    status(&common).await?;
                }
                confirm("this deletes all that is overdue", "resume")?;
            }
            set(&common, false).await
        }
    }
}

async fn set(common: &CommonArgs, paused: bool) -> anyhow::Result<()> {
    let request = AlterExpiry { paused };
    let () = common.repeating_api().await?.patch(PATH, &request).await?;
    common.output.print(&request, state(paused))
}

fn state(paused: bool) -> &'static str {
    if paused { "expiry is paused" } else { "expiry is running" }
}

async fn status(common: &CommonArgs) -> anyhow::Result<()> {
    let expiry: Expiry = common.connection.api().await?.get(PATH).await?;
    warn(&expiry.warnings);
    if common.output.is_json() || expiry.overdue.is_empty() {
        let found =
            if expiry.warnings.is_empty() { "found nothing that is overdue" } else { "what is overdue is not known" };
        return common.output.print(&expiry, &format!("{}; {found}", state(expiry.paused)));
    }
    let mut table = Table::new(&["NAME", ">OVERDUE", "KIND", "TO KEEP THEM"]);
    for Overdue { kind, name, count } in expiry.overdue {
        let (kind, remedy) = match kind {
            OverdueKind::Records => ("records", "raise retention.ms or retention.bytes"),
            OverdueKind::Offsets => ("committed offsets", "start the consumers"),
            OverdueKind::LiteTopics => ("lite topics", "raise lite.topic.expiration"),
            OverdueKind::HalfMessages => ("half messages", "start the producers, or decide them"),
            OverdueKind::Object => ("bytes in the bucket", "copy the object elsewhere"),
        };
        table.row(vec![name, count.to_string(), kind.to_owned(), remedy.to_owned()]);
    }
    let mut out = Out::default();
    out.table(&table)?;
    out.line("")?;
    out.line(state(expiry.paused))
}
