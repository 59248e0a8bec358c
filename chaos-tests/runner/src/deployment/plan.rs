//! What precedes a run with faults: the checks of the cluster and of the commands, the plan, and its confirmation.

use std::io::{IsTerminal, stdin};

use anyhow::{Context, Result, ensure};

use super::process::Process;
use super::{Settings, Target};
use crate::report::progress;

const NODES_MIN: usize = 3;

/// Checks that the cluster is healthy and can spare each node, and that the commands reach the nodes.
pub fn check(Target { settings, monitor, nodes, .. }: &Target) -> Result<()> {
    let problems = monitor.survey()?.problems;
    ensure!(problems.is_empty(), "faults need a healthy cluster: {}", problems.join("; "));
    ensure!(nodes.len() >= NODES_MIN, "faults need at least {NODES_MIN} nodes, found {}", nodes.len());
    for node in nodes {
        let obstacles = monitor.obstacles(node.id)?;
        ensure!(obstacles.is_empty(), "the cluster cannot spare node {}: {}", node.id, obstacles.join("; "));
        if let Some(script) = &settings.commands.check {
            let checked =
                Process::start(settings.commands.shell(script, node))?.finish(settings.command_limit, || false);
            checked.with_context(|| format!("the check of --commands failed for node {}", node.id))?;
        }
    }
    Ok(())
}

/// Prints the plan, and fails unless the user accepts it.
pub fn confirm(target: &Target) -> Result<()> {
    progress(&describe(target)?);
    if target.settings.is_confirmed {
        return Ok(());
    }
    ensure!(stdin().is_terminal(), "nothing was changed: confirm the plan in a terminal, or with --yes");
    eprint!("Inject these faults? [y/N] ");
    let mut reply = String::new();
    stdin().read_line(&mut reply)?;
    ensure!(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}

fn describe(Target { settings, monitor, nodes, shared, .. }: &Target) -> Result<String> {
    let Settings { commands, duration, .. } = settings;
    let nodes_text =
        nodes.iter().map(|node| format!("node {} at {}", node.id, duolog_types::format_address(&node.host, node.port)));
    let faults = commands
        .faults
        .iter()
        .map(|(name, fault)| format!("{name}: {}\n  undo: {}", fault.inject.trim(), fault.undo.trim()));
    let environment = commands.environment.iter().map(|(name, value)| format!("{name}={value}"));
    let sections = [
        format!(
            "the plan: faults for {} s, on one node at a time. All clients of the cluster will notice them.\n",
            duration.as_secs()
        ),
        section("Nodes", nodes_text.collect()),
        section("Faults, each at least once", faults.collect()),
        section("Definitions", environment.chain([commands.prelude()]).collect()),
        section("Topics and groups that the run creates and deletes", vec![format!("{}…", shared.prefix)]),
        section("Other topics at risk, of those that this user can see", monitor.risks(nodes)?),
    ];
    Ok(sections.join("\n"))
}

fn section(title: &str, items: Vec<String>) -> String {
    let body = if items.is_empty() { "none".to_owned() } else { items.join("\n") };
    format!("{title}:\n  {}\n", body.trim().replace('\n', "\n  "))
}
