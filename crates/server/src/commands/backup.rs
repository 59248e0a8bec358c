//! The forms of `duolog backup` that read the bucket themselves, and need no cluster.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use duolog_bucket::{Bucket, BucketError};
use duolog_cli::backup::{self as cli, Args, BucketArgs, Command};
use duolog_cli::{Exit, note};
use duolog_cluster::backup::{self, PlannedRestore, Progress, RestoreOptions};
use duolog_http::describe_backup;
use duolog_types::bucket::BackupSummary;
use serde_json::json;

use crate::config::{Loaded, NodeConfig};
use crate::node;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs any form of the command.
pub fn run(args: Args) -> anyhow::Result<Exit> {
    if args.needs_cluster() {
        return cli::run(args);
    }
    // A listing logs the summaries that it cannot read, and a long job logs that it waits for the bucket.
    tracing_subscriber::fmt()
        .with_env_filter("duolog_bucket=warn,duolog_cluster=warn,duolog_node=warn,duolog_raft=warn")
        .with_ansi(false)
        .fmt_fields(crate::node::log_fields::EscapedFields)
        .with_writer(std::io::stderr)
        .init();
    let runtime = tokio::runtime::Runtime::new()?;
    match args.command {
        Command::List(args) => runtime.block_on(list(args))?,
        Command::Verify(args) => runtime.block_on(verify(args))?,
        Command::Restore(args) => runtime.block_on(restore(args))?,
        _ => unreachable!("the other commands need a cluster"),
    }
    Ok(Exit::Success)
}

async fn list(args: cli::list::Args) -> anyhow::Result<()> {
    let summaries = backup::list(&open(&args.source)?).await?;
    args.print(&summaries.iter().map(describe_backup).collect::<Vec<_>>())
}

async fn verify(args: cli::verify::Args) -> anyhow::Result<()> {
    let bucket = open(&args.source)?;
    let progress = Progress::default();
    let summary = backup::find(&bucket, &args.id).await?;
    let lost = showing("verified", &progress, backup::verify(&bucket, &summary, &progress)).await?;
    lost.describe().map_or(Ok(()), |damage| Err(anyhow::anyhow!(damage)))?;
    args.print(&describe_backup(&summary))
}

async fn restore(args: cli::restore::Args) -> anyhow::Result<()> {
    let has_nodes = std::env::vars_os().any(|(name, _)| name.as_encoded_bytes().starts_with(b"DUOLOG_NODES_"));
    anyhow::ensure!(
        args.source.config.is_some() || has_nodes,
        "to restore a cluster, add --config with the config of one of its new nodes; to restore one topic into a \
         running cluster, add --topic and --as"
    );
    let loaded = Loaded::read(args.source.config.as_deref());
    let config = loaded.context("a restore needs the config of one of the new nodes (--config)")?.config;
    let bucket = open_with(&args.source, Some(&config))?;
    let progress = Progress::default();
    let summary = backup::find(&bucket, &args.id).await?;
    let options = RestoreOptions {
        nodes: node::node_addresses(&config),
        replication_factor: config.replication_factor,
        accept_loss: args.accept_loss,
    };
    let planning = backup::plan_restore(&bucket, &summary, &options, &progress);
    let planned = showing("copied", &progress, planning).await?;
    let notes = describe_changes(&summary, &planned, &config);
    let PlannedRestore { cluster_id, warnings, .. } = planned;
    for warning in &warnings {
        note!("warning: {warning}\n");
    }
    let id = &summary.id;
    let nodes = Vec::from_iter(config.nodes.iter().map(|node| node.id));
    let text = format!(
        "prepared cluster {cluster_id} from backup {id}, with nodes {}\n  {}\n\n\
         Start them with empty data directories and this setting (or DUOLOG_BUCKET_RESTORE):\n\n  \
         [bucket]\n  restore = \"{cluster_id}\"\n\nKeep the backup until all of them are ready.",
        duolog_types::list(nodes.iter().copied()),
        notes.join("\n  ")
    );
    args.output.print(
        &json!({"backup_id": id, "cluster_id": cluster_id, "nodes": nodes, "notes": notes, "warnings": warnings}),
        &text,
    )
}

/// How the new cluster differs from the old one, and from its config.
fn describe_changes(backup: &BackupSummary, planned: &PlannedRestore, config: &NodeConfig) -> Vec<String> {
    let nodes = config.nodes.len();
    let groups = planned.broker_groups;
    let factor = planned.replication_factor.map(|factor| format!(" {factor}")).unwrap_or_default();
    let mut notes = vec![format!(
        "it keeps the backup's replication factor{factor} and its {groups} broker groups, whatever the config says"
    )];
    if planned.replication_factor.is_some_and(|factor| factor as usize > nodes) {
        notes.push(format!("until more nodes join, the number of replicas is {nodes}"));
    }
    if backup.cluster_name != config.cluster_name {
        notes.push(format!("cluster_name changes from {:?} to {:?}", backup.cluster_name, config.cluster_name));
    }
    notes.extend(
        [
            "replicas are reassigned, and no node is drained or leaving",
            "the keys of node.toml, such as those in [broker], are not in a backup: the new config applies",
            "expiry is paused: check `duolog cluster expiry status`, and then run `duolog cluster expiry resume`",
        ]
        .map(str::to_owned),
    );
    notes
}

fn open(source: &BucketArgs) -> anyhow::Result<Bucket> {
    let loaded = source.config.as_deref().map(|path| Loaded::read(Some(path))).transpose()?;
    open_with(source, loaded.as_ref().map(|loaded| &loaded.config))
}

fn open_with(source: &BucketArgs, config: Option<&NodeConfig>) -> anyhow::Result<Bucket> {
    let mut bucket = config.map(|config| config.bucket.clone()).unwrap_or_default();
    bucket.url = source.bucket.clone().or(bucket.url);
    bucket.open()?.context("the config has no bucket: set bucket.url")
}

/// Shows the progress until the work ends.
async fn showing<T>(
    verb: &'static str,
    progress: &Progress,
    mut work: impl Future<Output = Result<T, BucketError>> + Unpin,
) -> Result<T, BucketError> {
    let mut shown = cli::Progress::new(verb);
    loop {
        if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut work).await {
            return result;
        }
        shown.show(progress.done_bytes.load(Ordering::Relaxed), progress.total_bytes.load(Ordering::Relaxed));
    }
}
