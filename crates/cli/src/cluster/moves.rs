//! Shows the moves of replicas, and waits for them. The cluster carries them out, so an interrupted command stops nothing.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use duolog_admin_api::{Balance, ReplicaMove, RunningSplit};
use duolog_types::topology::MoveReason;

use crate::connection::{Api, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Table, count, list, size};
use crate::terminal::time::{format_duration, parse_duration};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The limit of a command that waits for moves.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct StallArgs {
    /// Fail if the moves or splits make no progress for this long. The cluster keeps trying.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_duration)]
    stall_limit: Duration,
}

/// The options of a command that causes moves.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct WaitArgs {
    /// Do not wait for the moves or splits. `duolog cluster balancer status` shows them.
    #[arg(long)]
    pub(super) no_wait: bool,
    #[command(flatten)]
    pub(super) stall: StallArgs,
}

impl StallArgs {
    /// Polls the balancer until `has_ended`, and reports the progress on standard error.
    pub(super) async fn wait(self, api: &Api, has_ended: impl Fn(&Balance) -> bool) -> anyhow::Result<Balance> {
        let api = api.with(api.limit(), Retry::Always);
        let mut printed_at = Instant::now();
        let mut advanced_at = Instant::now();
        let mut last = (0, Vec::new());
        loop {
            let balance: Balance = api
                .get("/balancer")
                .await
                .context("cannot follow the moves; `duolog cluster balancer wait` follows them again")?;
            if has_ended(&balance) {
                return Ok(balance);
            }
            if balance.split.is_none() && waits_for_resume(&balance) {
                bail!(
                    "the moves stay planned, but the balancer is paused: `duolog cluster balancer resume` starts them"
                );
            }
            let copied: Vec<_> = balance.moves.iter().map(|step| (step.broker_group, step.copied_bytes)).collect();
            let reached = (balance.placements.len(), copied);
            if reached != last {
                (advanced_at, last) = (Instant::now(), reached);
            }
            if advanced_at.elapsed() >= self.stall_limit {
                let problems = api.problems().await.unwrap_or_default();
                let causes = alerts(&balance).chain(problems);
                bail!(
                    "no progress for {}: {}\nThe cluster keeps trying; see `duolog cluster balancer status`",
                    format_duration(self.stall_limit),
                    causes.fold(progress(&balance), |text, cause| format!("{text}\n  {cause}"))
                );
            }
            if printed_at.elapsed() >= PROGRESS_INTERVAL {
                printed_at = Instant::now();
                crate::note!("{}\n", progress(&balance));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A paused balancer still refills a node that has lost its disk, and cancels a move that cannot end.
fn waits_for_resume(balance: &Balance) -> bool {
    let waits = |step: &ReplicaMove| step.from != step.to && step.reason != MoveReason::Cancellation.name();
    balance.paused && balance.moves.is_empty() && !balance.planned.is_empty() && balance.planned.iter().all(waits)
}

/// Prints the balance as JSON. People get its moves, its alerts and `result`.
pub(super) fn print(output: OutputArgs, balance: &Balance, result: &str) -> anyhow::Result<()> {
    output.print(balance, &format!("{}{result}", report(balance)))
}

/// Prints what a change would do.
pub(super) fn print_dry_run(output: OutputArgs, balance: &Balance) -> anyhow::Result<()> {
    output.print(balance, &format!("{}nothing was changed", preview(balance)))
}

/// The moves with their progress, and the alerts, as whole lines. Empty if there are none.
pub(super) fn report(balance: &Balance) -> String {
    let mut table = Table::new(&[">BROKER GROUP", "FROM NODES", "TO NODES", "REASON", ">SIZE", ">COPIED"]);
    for step in &balance.moves {
        let percent = step.copied_bytes.saturating_mul(100).checked_div(step.bytes).map_or(100, |share| share.min(100));
        table.row([cells(step), vec![format!("{percent} %")]].concat());
    }
    for step in &balance.planned {
        table.row([cells(step), vec!["planned".to_owned()]].concat());
    }
    let moves = all(balance).next().map(|_| format!("{table}{}\n", progress(balance)));
    let moves = moves.or_else(|| split_progress(balance).map(|line| format!("{line}\n")));
    alerts(balance).fold(moves.unwrap_or_default(), |text, alert| format!("{text}{alert}\n"))
}

/// The moves and the alerts of a dry run, as whole lines.
pub(super) fn preview(balance: &Balance) -> String {
    let mut table = Table::new(&[">BROKER GROUP", "FROM NODES", "TO NODES", "REASON", ">SIZE"]);
    all(balance).for_each(|step| table.row(cells(step)));
    let moves = match all(balance).count() as u64 {
        0 => "no replica would move\n".to_owned(),
        moves => format!("{table}{}: {}\n", count(moves, "move"), work_left(balance)),
    };
    alerts(balance).fold(moves, |text, alert| format!("{text}{alert}\n"))
}

fn all(balance: &Balance) -> impl Iterator<Item = &ReplicaMove> {
    balance.moves.iter().chain(&balance.planned)
}

fn alerts(balance: &Balance) -> impl Iterator<Item = String> {
    let silent =
        balance.nodes.iter().filter(|node| node.silent_ms.is_some() && !node.leaving && !node.broker_groups.is_empty());
    let silent = silent.map(|node| format!("note: node {} is silent, so its broker groups are not balanced", node.id));
    let deferred = balance.split_deferred.iter().map(|reason| format!("note: {reason}"));
    balance.alerts.iter().map(|alert| format!("alert: {}", alert.message)).chain(silent).chain(deferred)
}

fn cells(step: &ReplicaMove) -> Vec<String> {
    let reason = step.reason.replace('_', " ");
    vec![step.broker_group.to_string(), list(&step.from), list(&step.to), reason, size(step.bytes)]
}

fn split_progress(balance: &Balance) -> Option<String> {
    let Some(RunningSplit { parent, child }) = balance.split else {
        let waiting =
            "the balancer prepares to split broker groups; if nodes are joining or a backup runs, it waits for them";
        return (balance.split_due && balance.moves.is_empty()).then(|| waiting.to_owned());
    };
    let exists = balance.placements.iter().any(|placement| placement.broker_group == child);
    let step = if exists { "waits for a leader" } else { "is being prepared" };
    Some(format!("broker group {parent} is splitting: broker group {child} {step}"))
}

fn progress(balance: &Balance) -> String {
    if let Some(line) = split_progress(balance) {
        line
    } else if all(balance).next().is_some() {
        let moves = count(balance.moves.len() as u64, "move");
        let planned = balance.planned.len();
        format!("{moves} in progress, {planned} planned: {}", work_left(balance))
    } else if let Some(placement) =
        balance.placements.iter().find(|placement| placement.forming || placement.leaderless)
    {
        format!("broker group {} waits for a leader", placement.broker_group)
    } else if let Some(node) = balance.nodes.iter().find(|node| node.leaving) {
        format!("node {} is leaving, and has {}", node.id, count(node.broker_groups.len() as u64, "replica"))
    } else {
        "the balancer waits for the nodes to respond".to_owned()
    }
}

fn work_left(balance: &Balance) -> String {
    let bytes = all(balance).map(|step| step.bytes.saturating_sub(step.copied_bytes)).sum();
    let time = balance.remaining_ms.map(|ms| format_duration(Duration::from_secs(ms.div_ceil(1_000).max(1))));
    format!("{} to copy{}", size(bytes), time.map(|time| format!(", about {time}")).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repair(to: u64, bytes: u64, copied_bytes: u64) -> ReplicaMove {
        let from = vec![0, 1, 2];
        let to = vec![0, 1, to];
        ReplicaMove { broker_group: 1, from, to, reason: "repair".to_owned(), bytes, copied_bytes }
    }

    #[test]
    fn progress_counts_what_is_left_of_all_moves() {
        let moves = vec![repair(3, 4_096, 1_024), repair(3, 0, 10)];
        let planned = vec![repair(3, 2_048, 0)];
        let text = report(&Balance { moves, planned, remaining_ms: Some(89_500), ..Balance::default() });
        assert!(text.ends_with("2 moves in progress, 1 planned: 5.0 KiB to copy, about 1m 30s\n"), "{text}");
        assert!(text.contains(" 25 %") && text.contains(" 100 %"), "{text}");
    }

    #[test]
    fn a_pause_does_not_end_the_wait_for_a_refill() {
        let paused = |to| Balance { paused: true, planned: vec![repair(to, 1, 0)], ..Balance::default() };
        assert!(waits_for_resume(&paused(3)));
        assert!(!waits_for_resume(&paused(2)));
    }
}
