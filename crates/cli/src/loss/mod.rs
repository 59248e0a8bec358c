//! `duolog loss`: what a failure has cost, and the records that nodes have saved.

mod export;
mod replay;
mod reports;

use clap::{Args, Subcommand};
use duolog_admin_api::LossReport;
use duolog_types::loss::LossId;
use serde_json::json;

pub use self::export::{LostLog, PrintLost, ReadLostLog};
use crate::connection::{Api, ConnectionArgs, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::run::block_on;

/// Loss reports.
#[derive(Debug, Subcommand)]
pub enum LossCommand {
    /// Lists the failures that may have lost acknowledged records.
    List(reports::ListCommand),
    /// Shows the topics, partitions and offsets of a report.
    #[command(visible_alias = "describe", after_help = "Examples:\n  duolog loss show 2-7")]
    Show(ReportArgs),
    /// Prints the saved records, one JSON object per line.
    Export(export::ExportCommand),
    /// Writes the saved records again, by default into new topics. It can duplicate records.
    Replay(replay::ReplayCommand),
    /// Ends the alert of a report. The report and its records stay.
    #[command(after_help = "Examples:\n  duolog loss dismiss 2-7")]
    Dismiss(ReportArgs),
}

#[derive(Debug, Args)]
pub struct ReportArgs {
    /// The id of the report, such as 2-7.
    #[arg(value_name = "REPORT")]
    id: LossId,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl LossCommand {
    /// Runs the command. `read_log` serves `export --data-dir`, because this crate knows no stored format.
    ///
    /// # Errors
    /// The command failed. The error names the cause and the remedy.
    pub fn run(self, read_log: ReadLostLog) -> anyhow::Result<Exit> {
        match self {
            Self::List(command) => return block_on(reports::list(command)),
            Self::Show(command) => block_on(reports::show(command))?,
            Self::Export(command) => return block_on(export::run(command, read_log)),
            Self::Replay(command) => block_on(replay::run(command))?,
            Self::Dismiss(command) => block_on(dismiss(command))?,
        }
        Ok(Exit::Success)
    }
}

async fn fetch(connection: &ConnectionArgs, id: LossId) -> anyhow::Result<(Api, LossReport)> {
    let api = connection.api().await?;
    let report = api.get(&format!("/losses/{id}")).await?;
    Ok((api, report))
}

async fn dismiss(ReportArgs { id, output, connection }: ReportArgs) -> anyhow::Result<()> {
    let api = connection.api().await?;
    let () = api.with(api.limit(), Retry::Always).post(&format!("/losses/{id}/dismiss"), &()).await?;
    output.print(&json!({"id": id.to_string(), "dismissed": true}), &format!("dismissed loss report {id}"))
}
