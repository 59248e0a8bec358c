//! `duolog backup restore`.

use duolog_admin_api::RestoreTopic;
use serde_json::json;

use super::{BucketArgs, Progress, path};
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::warn;

/// The arguments of `duolog backup restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  duolog backup restore 20261230-071500-3fa9c1 --config node.toml
  duolog backup restore 20261230-071500-3fa9c1 --topic orders --as orders-restored

Without --topic, it prepares a new cluster in the bucket, and needs no running one. The bucket and the new nodes come
from a node's config file or environment. Set the printed cluster id as bucket.restore, and start the nodes with empty
data directories. Their number may differ from that of the old cluster.")]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    pub output: OutputArgs,
    #[command(flatten)]
    pub source: BucketArgs,
    /// Id of the backup.
    pub id: String,
    /// Restore what exists of a partial backup, or of one with missing or corrupt objects. A topic restore lists the missing
    /// offsets. In a restored cluster, missing broker groups are empty, and reads of lost tiered records fail.
    #[arg(long)]
    pub accept_loss: bool,
    /// Restore only this topic, into the running cluster.
    #[arg(short, long, requires = "new_name", conflicts_with_all = ["bucket", "config"])]
    pub(super) topic: Option<String>,
    /// The name of the restored topic. No topic may have it.
    #[arg(long = "as", value_name = "NAME", requires = "topic")]
    new_name: Option<String>,
    /// Also restore the offsets that consumer groups had committed in the topic. Groups with members are skipped and listed.
    #[arg(long, requires = "topic")]
    with_commits: bool,
}

pub(super) async fn run(args: Args) -> anyhow::Result<()> {
    let (topic, new_name) = args.topic.zip(args.new_name).expect("only a topic restore uses a cluster");
    let api = args.connection.api().await?;
    let request = RestoreTopic { topic, new_name, accept_loss: args.accept_loss, with_commits: args.with_commits };
    let job = api.post(&format!("{}/restore", path(&args.id)), &request).await?;
    let (backup, notes) = Progress::new("restored").follow(&api, job).await?;
    warn(&backup.warnings);
    let result = format!("restored topic {} of backup {} as {}", request.topic, backup.id, request.new_name);
    let text = notes.iter().fold(result, |text, note| format!("{text}\n  {note}"));
    args.output.print(&json!({"backup_id": backup.id, "topic": request.new_name, "notes": notes}), &text)
}
