//! `duolog backup status`.

use duolog_admin_api::{BackupJobState, BucketStatus};

use super::{progress, schedule};
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_dash, printable, word};
use crate::terminal::time::format_elapsed;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  duolog backup status
  duolog backup status --output json | jq '.now_ms - .backups[-1].taken_at_ms'

It also works while the bucket fails.")]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(Args { connection, output }: Args) -> anyhow::Result<()> {
    let status: BucketStatus = connection.api().await?.get("/bucket").await?;
    let mut out = Out::default();
    if output.is_json() {
        return out.json(&status);
    }
    out.line(&format!("bucket: {}", status.url.as_deref().unwrap_or("none; set bucket.url on every node")))?;
    out.line(&schedule::describe(status.schedule))?;
    out.line(&match status.backups.iter().rfind(|backup| backup.warnings.is_empty() && !backup.adopted) {
        Some(last) => format!("last backup: {}, {} ago", last.id, format_elapsed(last.taken_at_ms, status.now_ms)),
        None => "last backup: none".to_owned(),
    })?;
    match status.next_backup_ms {
        Some(ms) if ms > status.now_ms => {
            out.line(&format!("next backup: in {}", format_elapsed(status.now_ms, ms)))?
        }
        Some(_) => out.line("next backup: due")?,
        None => {}
    }
    for problem in &status.problems {
        out.line(&format!("problem: {}", printable(problem)))?;
    }
    if !status.jobs.is_empty() {
        out.line("")?;
        out.table(&job_table(&status))?;
    }
    Ok(())
}

fn job_table(status: &BucketStatus) -> Table {
    let mut table = Table::new(&["JOB", ">NODE", ">AGE", "BACKUP", "STATE"]).unwrapped(3);
    for job in &status.jobs {
        let state = match job.state {
            BackupJobState::Running => {
                format!("running: {}", progress::share(job.done_bytes, job.total_bytes.unwrap_or(0)))
            }
            BackupJobState::Succeeded => word(job.state),
            BackupJobState::Failed => format!("failed: {}", or_dash(job.error.as_ref())),
        };
        let age = format_elapsed(job.started_at_ms, status.now_ms);
        table.row(vec![word(job.kind), job.node_id.to_string(), age, or_dash(job.backup_id.as_ref()), state]);
    }
    table
}
