//! `duolog cluster balancer`.

use std::time::Duration;

use anyhow::ensure;
use clap::{ArgGroup, Args, Subcommand};
use duolog_admin_api::{AlterBalancer, Balance, CancelMoves, MoveBrokerGroup, NodeLoad};

use super::moves::{self, StallArgs, WaitArgs};
use super::{CommonArgs, PlainCommand};
use crate::terminal::arguments::parse_rate;
use crate::terminal::output::{Out, Table, list, or_dash, or_unknown, size};
use crate::terminal::time::{format_duration, parse_duration};

#[derive(Debug, Subcommand)]
pub enum BalancerCommand {
    /// Shows what each node stores, the moves in progress, and the planned ones.
    #[command(after_help = "Examples:
  duolog cluster balancer status

While the balancer is paused, this is a dry run: it lists the moves that `resume` starts.")]
    Status(PlainCommand),
    /// Waits until no replica needs to move, and shows the progress.
    Wait(WaitCommand),
    /// Starts no more moves or splits. Those in progress continue.
    #[command(after_help = "Examples:
  duolog cluster balancer pause

A paused balancer replaces no lost node. It still refills a node that returns with an empty disk.")]
    Pause(PlainCommand),
    /// Starts moves again.
    #[command(after_help = "Examples:
  duolog cluster balancer resume && duolog cluster balancer wait")]
    Resume(PlainCommand),
    /// Returns moving broker groups to the replicas that they had.
    Cancel(CancelCommand),
    /// Changes the throttle, the time until a silent node is replaced, or whether groups split by themselves.
    Set(SetCommand),
    /// Moves a broker group to chosen nodes.
    Move(MoveCommand),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster balancer wait --stall-limit 10m")]
pub struct WaitCommand {
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    stall: StallArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster balancer cancel                     # all moves; this also pauses the balancer
  duolog cluster balancer cancel --broker-group 2    # unless it is paused, the balancer may start the move again")]
pub struct CancelCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Cancel only the move of this broker group.
    #[arg(long, value_name = "ID")]
    broker_group: Option<u32>,
}

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("setting").required(true).multiple(true),
    after_help = "Examples:
  duolog cluster balancer set --throttle 20MiB       # also slows the moves in progress
  duolog cluster balancer set --replace-after 1h
  duolog cluster balancer set --auto-split false"
)]
pub struct SetCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// The bytes per second at which a node copies replicas, such as 50MiB. 0 is unlimited.
    #[arg(long, value_name = "RATE", group = "setting", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// Replace the replicas of a node that is silent for this long, unless it is drained.
    #[arg(long, value_name = "TIME", group = "setting", value_parser = parse_duration)]
    replace_after: Option<Duration>,
    /// Whether broker groups split when nodes lead nothing, or when a group is too large.
    #[arg(long, value_name = "BOOL", group = "setting")]
    auto_split: Option<bool>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster balancer move --broker-group 2 --to 3,0,1

Unless it is paused, the balancer evens the nodes out again afterwards.")]
pub struct MoveCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// The broker group to move.
    #[arg(long, value_name = "ID")]
    broker_group: u32,
    /// The nodes of all its replicas, the preferred leader first.
    #[arg(long, value_name = "IDS", value_delimiter = ',', required = true)]
    to: Vec<u64>,
    /// List the moves, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(command: BalancerCommand) -> anyhow::Result<()> {
    let pausing = |paused| AlterBalancer { paused: Some(paused), ..AlterBalancer::default() };
    match command {
        BalancerCommand::Status(PlainCommand { common }) => status(&common).await,
        BalancerCommand::Wait(WaitCommand { common, stall }) => {
            let balance = stall.wait(&common.connection.api().await?, Balance::is_at_rest).await?;
            moves::print(common.output, &balance, "done: no moves are left")
        }
        BalancerCommand::Pause(PlainCommand { common }) => alter(&common, pausing(true)).await,
        BalancerCommand::Resume(PlainCommand { common }) => alter(&common, pausing(false)).await,
        BalancerCommand::Cancel(CancelCommand { common, broker_group }) => {
            let api = common.repeating_api().await?;
            let balance: Balance = api.post("/balancer/cancel", &CancelMoves { broker_group }).await?;
            moves::print(common.output, &balance, &settings(&balance))
        }
        BalancerCommand::Set(SetCommand { common, throttle, replace_after, auto_split }) => {
            let replace_after_ms = replace_after.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
            let request =
                AlterBalancer { paused: None, throttle_bytes_per_second: throttle, replace_after_ms, auto_split };
            alter(&common, request).await
        }
        BalancerCommand::Move(command) => move_group(command).await,
    }
}

async fn status(common: &CommonArgs) -> anyhow::Result<()> {
    let balance: Balance = common.connection.api().await?.get("/balancer").await?;
    if common.output.is_json() {
        return Out::default().json(&balance);
    }
    let mut table = Table::new(&[">NODE", "RACK", "STATE", "DATA GROUPS", ">STORED", ">DISK FREE"]);
    for node in &balance.nodes {
        table.row(vec![
            node.id.to_string(),
            or_dash(node.rack.as_ref()),
            state(node),
            list(&node.broker_groups),
            or_unknown(node.stored_bytes.map(size)),
            or_unknown(node.disk_free_bytes.map(size)),
        ]);
    }
    let rest = if balance.moves.is_empty() && balance.planned.is_empty() { "no moves\n" } else { "" };
    let settings = settings(&balance);
    let factor = balance.replication_factor;
    let moves = moves::report(&balance);
    Out::default().text(&format!("{settings}\nthe replication factor is {factor}\n\n{table}\n{rest}{moves}"))
}

fn state(node: &NodeLoad) -> String {
    let silence = node.silent_ms.map(|ms| format!("silent for {}", format_duration(Duration::from_secs(ms / 1_000))));
    let marks = [(node.drained, "drained"), (node.leaving, "leaving")].into_iter().filter(|(applies, _)| *applies);
    marks.fold(silence.unwrap_or_else(|| "up".to_owned()), |text, (_, mark)| format!("{text}, {mark}"))
}

fn settings(balance: &Balance) -> String {
    let state = if balance.paused { "paused" } else { "active" };
    let throttle = match balance.throttle_bytes_per_second {
        0 => "no throttle".to_owned(),
        rate => format!("throttle {}/s per node", size(rate)),
    };
    let time = format_duration(Duration::from_millis(balance.replace_after_ms));
    let splits = if balance.auto_split { "automatic splits" } else { "no automatic splits" };
    format!("the balancer is {state} ({throttle}, {splits}, silent nodes are replaced after {time})")
}

async fn alter(common: &CommonArgs, request: AlterBalancer) -> anyhow::Result<()> {
    let balance: Balance = common.repeating_api().await?.patch("/balancer", &request).await?;
    moves::print(common.output, &balance, &settings(&balance))
}

async fn move_group(MoveCommand { common, broker_group: id, to, dry_run, wait }: MoveCommand) -> anyhow::Result<()> {
    let api = common.repeating_api().await?;
    let request = MoveBrokerGroup { nodes: to.clone(), dry_run };
    let balance: Balance = api.post(&format!("/broker-groups/{id}/move"), &request).await?;
    if dry_run {
        return moves::print_dry_run(common.output, &balance);
    }
    if wait.no_wait {
        return moves::print(common.output, &balance, &format!("broker group {id} moves to nodes {}", list(&to)));
    }
    let is_target = |nodes: &[u64]| nodes.len() == to.len() && to.iter().all(|node| nodes.contains(node));
    let has_ended = |now: &Balance| !now.moves.iter().any(|step| step.broker_group == id && is_target(&step.to));
    let balance = wait.stall.wait(&api, has_ended).await?;
    ensure!(
        balance.placements.iter().any(|placement| placement.broker_group == id && is_target(&placement.nodes)),
        "the move of broker group {id} was cancelled or replaced by another; see `duolog cluster balancer status`"
    );
    moves::print(common.output, &balance, &format!("done: broker group {id} is on nodes {}", list(&to)))
}
