//! `duolog cluster upgrade`.

use clap::Args;
use duolog_admin_api::{FeatureLevels, Upgrade};

use super::CommonArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_unknown};
use crate::terminal::run::confirm;

const PATH: &str = "/cluster/upgrade";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster upgrade --status      # the version and the levels of each node
  duolog cluster upgrade --dry-run     # fails if a node is down or too old
  duolog cluster upgrade

First restart every node with the new version. Until the level is raised, the nodes write the old formats and can be rolled
back. A level cannot be lowered. Repeat the command if it was interrupted.")]
pub struct UpgradeCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Show the levels, and change nothing.
    #[arg(long, conflicts_with_all = ["level", "dry_run", "yes"])]
    status: bool,
    /// The new feature level. Default: the highest that any node supports.
    #[arg(long)]
    level: Option<u8>,
    /// Check that the level can be raised, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(command: UpgradeCommand) -> anyhow::Result<()> {
    let UpgradeCommand { common, status, level, dry_run, yes } = command;
    let api = common.connection.api().await?;
    let output = common.output;
    if status {
        let levels = api.get(PATH).await?;
        return print(output, &levels, &summary(&levels));
    }
    let before: FeatureLevels = api.post(PATH, &Upgrade { level, dry_run: true }).await?;
    let from = before.level;
    let to = level.or(before.available_level).unwrap_or(before.level);
    if from == to && (dry_run || before.is_complete) {
        return print(output, &before, &format!("nothing was changed: {}", summary(&before)));
    }
    if dry_run {
        return print(output, &before, &format!("dry run: the feature level can be raised from {from} to {to}"));
    }
    if !yes {
        confirm(
            &format!("this raises the feature level to {to} for good: versions without it can no longer run"),
            "upgrade",
        )?;
    }
    let after = api.post(PATH, &Upgrade { level: Some(to), dry_run: false }).await?;
    print(output, &after, &format!("done: {}", summary(&after)))
}

fn summary(levels: &FeatureLevels) -> String {
    let next = match levels.available_level {
        None => "; not all nodes respond".to_owned(),
        Some(_) if !levels.is_complete => "; a raise is not complete: run `duolog cluster upgrade`".to_owned(),
        Some(level) if level > levels.level => format!("; `duolog cluster upgrade` raises it to {level}"),
        Some(_) => ", the highest that all nodes support".to_owned(),
    };
    format!("the cluster has feature level {}{next}", levels.level)
}

fn print(output: OutputArgs, levels: &FeatureLevels, line: &str) -> anyhow::Result<()> {
    let mut out = Out::default();
    if output.is_json() {
        return out.json(levels);
    }
    let mut table = Table::new(&[">NODE", "VERSION", ">HIGHEST LEVEL", ">STORED LEVEL"]);
    for node in &levels.nodes {
        table.row(vec![
            node.id.to_string(),
            or_unknown(node.version.as_ref()),
            or_unknown(node.highest_level),
            or_unknown(node.stored_level),
        ]);
    }
    out.table(&table)?;
    out.line("")?;
    out.line(line)
}
