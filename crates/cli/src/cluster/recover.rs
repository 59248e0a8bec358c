//! `duolog cluster recover`.

use std::time::Duration;

use clap::Args;
use duolog_admin_api::{LostQuorum, Outcome, RecoverCluster, Recovery};
use duolog_types::list;
use serde_json::json;

use super::{CommonArgs, member};
use crate::connection::Retry;
use crate::terminal::output::Out;
use crate::terminal::run::confirm;

/// Longer than the server's own limit.
const REBUILD_LIMIT: Duration = Duration::from_secs(60);
/// The text lists this many topics of a broker group.
const TOPICS_SHOWN: usize = 20;
const NEXT_STEPS: &str = "Next:
  1. A rebuilt group tolerates no failure until it has new replicas: see `duolog cluster balancer status`.
  2. Start the consumers, and then restart the producers. A consumer group whose first commit is lost follows auto.offset.reset.
  3. Check `duolog cluster health`, the retention of the topics, and `duolog cluster expiry status`.
  4. Run `duolog cluster expiry resume`. Until then nothing is deleted by age or size, so the disks fill up.
  5. `duolog loss list` has a report for each rebuilt data group, with the offsets that may be lost.
     If the disk of a lost node is readable, `duolog loss export REPORT --data-dir DIR` prints the records.";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster recover                             # dry run: the broker groups without a quorum, and the possible loss
  duolog cluster recover --lost 3,4 --accept-loss    # confirms, then rebuilds them from their best survivors
  duolog cluster recover --id 1                      # dry run for a node that is guarded after a power loss
  duolog cluster recover --id 1 --accept-loss        # confirms, then lets that node vote again

Start every node that still has its disk first, and make sure that the lost ones are stopped. Their data directories can
never rejoin. If the command is interrupted, repeat it.")]
pub struct RecoverCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Ids of the nodes that are stopped for good, or whose disks are lost.
    #[arg(long, value_delimiter = ',', value_name = "IDS")]
    lost: Vec<u64>,
    /// Only release the power-loss guard of this node.
    #[arg(long, conflicts_with = "lost")]
    id: Option<u64>,
    /// Accept the reported data loss.
    #[arg(long)]
    accept_loss: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(command: RecoverCommand) -> anyhow::Result<()> {
    match command.id {
        Some(id) => release_guard(command, id).await,
        None => rebuild(command).await,
    }
}

async fn rebuild(RecoverCommand { common, lost, accept_loss, yes, .. }: RecoverCommand) -> anyhow::Result<()> {
    let api = common.connection.api().await?;
    let output = common.output;
    let api = api.with(api.limit().max(REBUILD_LIMIT), Retry::Never);
    let request = RecoverCluster { lost_nodes: lost, accept_loss: false };
    let plan: Recovery = api.post("/cluster/recovery", &request).await?;
    if !plan.is_needed {
        let hint = if plan.lost_nodes.is_empty() { "" } else { ". `duolog cluster remove-node` removes a lost node" };
        return output.print(&plan, &format!("every broker group has a quorum: nothing to recover{hint}"));
    }
    for id in request.lost_nodes.iter().filter(|id| !plan.lost_nodes.contains(id)) {
        crate::note!("warning: no survivor knows node {id} as a member. If it was one, all survivors are far behind\n");
    }
    if let Some(id) = plan.emptied_nodes.iter().find(|id| accept_loss && !request.lost_nodes.contains(id)) {
        anyhow::bail!(
            "node {id} runs with an empty disk: start it on its former disk, or add it to --lost. Nothing was changed"
        );
    }
    if !accept_loss {
        let ids = list(&plan.lost_nodes).replace(' ', "");
        let lost = if plan.lost_nodes.is_empty() { String::new() } else { format!(" --lost {ids}") };
        let next = format!(
            "To accept this loss, make sure that no lost disk is in use, and run: duolog cluster recover{lost} --accept-loss"
        );
        return output.print(&plan, &format!("{}\n\nNothing was changed. {next}", describe(&plan)));
    }
    crate::note!("{}\n\n", describe(&plan));
    if !yes {
        let prompt = "this permanently accepts the loss above. A lost node that still runs on its disk would serve clients \
            as a second cluster. Confirm that these nodes are stopped";
        confirm(prompt, "stopped")?;
    }
    let done: Recovery = api.post("/cluster/recovery", &RecoverCluster { accept_loss, ..request }).await?;
    let summary = match done.broker_groups.as_slice() {
        [] => "done: completed the recovery.".to_owned(),
        groups => format!("done: rebuilt broker groups {}.", list(groups.iter().map(|group| group.broker_group))),
    };
    output
        .print(&done, &[&[summary], done.repaired_topics.as_slice(), &[NEXT_STEPS.to_owned()]].concat().join("\n"))?;
    // The rebuilt catalog may name further groups, which the operator has not seen.
    let rest: Recovery = api.post("/cluster/recovery", &RecoverCluster::default()).await?;
    anyhow::ensure!(!rest.is_needed, "further broker groups have no quorum: run `duolog cluster recover` again");
    anyhow::ensure!(
        !done.has_unrepaired_topics,
        "the cluster serves again, but the catalog lacks a change of a topic that is named above: check that topic before you resume expiry"
    );
    Ok(())
}

fn describe(plan: &Recovery) -> String {
    let nodes = plan.lost_addresses.iter().map(|(id, address)| match plan.emptied_nodes.contains(id) {
        true => format!("node {id} has an empty disk: its former disk will be fenced, and the node refilled"),
        false => format!("node {id} does not respond at {address}: its disk will be fenced, and the node removed"),
    });
    let mut lines = vec![format!("surviving nodes: {}", list(&plan.surviving_nodes))];
    lines.extend(nodes.chain(plan.broker_groups.iter().map(describe_group)));
    lines.extend(
        plan.set_aside_nodes
            .iter()
            .map(|id| format!("node {id} has older data in set-aside: it is kept, but not used")),
    );
    let remarks = [
        (plan.broker_groups.is_empty(), "An earlier recovery was interrupted, and will be completed."),
        (
            plan.broker_groups.iter().any(|group| group.broker_group == 0),
            "The catalog has no quorum, so the groups may have further partitions. A node that is not named above has not \
             been asked: start it first. Changes of topics that only a data group has will be repeated, including deletions.",
        ),
        (
            plan.broker_groups.iter().any(|group| group.broker_group != 0),
            "All open Kafka transactions will be aborted, and all transactional producers fenced.",
        ),
        (plan.has_bucket, "Tiered records that a survivor lacks stay in the bucket, but will not be served."),
        (plan.has_bucket, "A backup may be newer than a survivor that was down: see `duolog backup list`."),
        (true, "Nothing will expire until you run `duolog cluster expiry resume`."),
    ];
    lines.extend(remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
    lines.join("\n")
}

fn describe_group(LostQuorum { broker_group, survivor, parent, partitions }: &LostQuorum) -> String {
    let (source, extent) = match (survivor, parent) {
        (None, Some(parent)) => (
            format!(
                "has NO SURVIVOR, and gets only what a survivor of broker group {parent} has from before its split"
            ),
            "may be lost: all",
        ),
        (None, None) => ("has NO SURVIVOR, and starts empty. Only a backup has its data".to_owned(), "lost: all"),
        (Some(best), _) => {
            let contact = match best.leader_silence_ms {
                _ if best.was_leader => "was its last known leader".to_owned(),
                Some(ms) => format!("last heard from its leader {} s ago", ms / 1_000),
                None => "has not heard from a leader since it started, and may be far behind".to_owned(),
            };
            let node = best.node_id;
            let index = best.last_index;
            (format!("continues after log index {index} of node {node}, which {contact}"), "may be lost: later")
        }
    };
    if *broker_group == 0 {
        let loss = "changes of users, ACLs, quotas and configs, and the names of later topics";
        return format!("broker group 0 (the catalog) {source}\n  {extent} {loss}");
    }
    let shown = partitions.iter().take(TOPICS_SHOWN).map(|(topic, ids)| format!("{topic} [{}]", list(ids)));
    let more = (partitions.len() > TOPICS_SHOWN).then(|| "and more (--output json lists all)".to_owned());
    format!(
        "broker group {broker_group} {source}\n  {extent} records, offset commits and transactions of this group\n  known partitions: {}",
        list(shown.chain(more))
    )
}

async fn release_guard(RecoverCommand { common, accept_loss, yes, .. }: RecoverCommand, id: u64) -> anyhow::Result<()> {
    let (api, cluster) = common.connect().await?;
    let output = common.output;
    member(&cluster, id)?;
    let api = api.with(api.limit(), Retry::Never);
    let path = format!("/nodes/{id}/recovery");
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
