//! `duolog loss export`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use duolog_admin_api::{LossCause, LossStatus, LostRecordQuery, LostRecords};
use duolog_types::LogIndex;
use duolog_types::loss::LossId;

use super::fetch;
use crate::connection::ConnectionArgs;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Out, count, warn};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog loss export 2-7 > lost.jsonl
  duolog loss export 2-7 --topic clicks | jq -r '.value_base64 | @base64d'
  duolog loss export 2-7 --data-dir /mnt/old-disk/duolog    # after `duolog cluster recover`

The exit code is 1 if some records could not be read.")]
pub struct ExportCommand {
    /// The id of the report, such as 2-7.
    #[arg(value_name = "REPORT")]
    id: LossId,
    /// Only the records of the topic with this name or id.
    #[arg(long, conflicts_with = "data_dir")]
    topic: Option<String>,
    /// Read the log of a stopped node that `duolog cluster recover` has declared lost. Nothing in the directory changes.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The log index that `duolog loss show` prints. With it, no cluster is contacted.
    #[arg(long, value_name = "INDEX", requires = "data_dir")]
    after_index: Option<u64>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The part of a stopped node's log that a rebuild has lost.
#[derive(Debug)]
pub struct LostLog {
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The report.
    pub id: LossId,
    /// The last surviving entry.
    pub last_index: LogIndex,
    /// The names of the report's topics, by id.
    pub names: BTreeMap<String, String>,
}

/// Prints a page of records.
pub type PrintLost<'a> = dyn FnMut(&LostRecords) -> anyhow::Result<()> + 'a;
/// Prints the records of a log, and returns a message for each part that it could not read.
pub type ReadLostLog = fn(&LostLog, &mut PrintLost<'_>) -> anyhow::Result<Vec<String>>;

pub(super) async fn run(command: ExportCommand, read_log: ReadLostLog) -> anyhow::Result<Exit> {
    let mut out = Out::default();
    let mut exported = 0_u64;
    let mut oversized = 0_u64;
    let mut print = |page: &LostRecords| -> anyhow::Result<()> {
        exported += page.records.len() as u64;
        oversized += page.oversized;
        for record in &page.records {
            out.write(&serde_json::to_vec(record)?)?;
            out.write(b"\n")?;
        }
        out.flush()
    };
    let mut problems = Vec::new();
    match command.data_dir.clone() {
        Some(data_dir) => problems = read_log(&lost_log(&command, data_dir).await?, &mut print)?,
        None => read_saved(command, &mut print).await?,
    }
    if oversized > 0 {
        problems.push(format!("omitted {} of more than 16 MiB", count(oversized, "compressed record")));
    }
    crate::note!("exported {}\n", count(exported, "record"));
    warn(&problems);
    Ok(if problems.is_empty() { Exit::Success } else { Exit::Degraded })
}

async fn read_saved(
    ExportCommand { id, topic, connection, .. }: ExportCommand,
    print: &mut PrintLost<'_>,
) -> anyhow::Result<()> {
    let (api, report) = fetch(&connection, id).await?;
    ensure!(
        report.status != LossStatus::Possible,
        "no node has saved records of loss report {id}: see `duolog loss show {id}`"
    );
    if report.topics.iter().any(|lost| !lost.complete) {
        warn(&[format!("more records may be lost than were saved: see `duolog loss show {id}`")]);
    }
    let mut query = LostRecordQuery { topic, cursor: None };
    loop {
        let page: LostRecords = api.query(&format!("/losses/{id}/records"), &query).await?;
        print(&page)?;
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return Ok(());
        }
    }
}

async fn lost_log(command: &ExportCommand, data_dir: PathBuf) -> anyhow::Result<LostLog> {
    let id = command.id;
    if let Some(index) = command.after_index {
        return Ok(LostLog { data_dir, id, last_index: LogIndex(index), names: BTreeMap::new() });
    }
    let (_, report) =
        fetch(&command.connection, id).await.context("cannot get the report (--after-index needs no cluster)")?;
    ensure!(
        report.cause == LossCause::Rebuild,
        "loss report {id} is not from `duolog cluster recover`: start the node, and export without --data-dir"
    );
    let names = report.topics.into_iter().map(|topic| (topic.id, topic.name)).collect();
    Ok(LostLog { data_dir, id, last_index: LogIndex(report.last_log_index), names })
}
