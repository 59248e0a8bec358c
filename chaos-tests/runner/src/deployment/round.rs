//! One fault of one node of a deployment.
//!
//! ```text
//!  the cluster can spare the node ─▶ inject ─▶ the cluster misses this node, and no other ─▶ hold ─▶ undo ─▶ healthy
//!                                      └────────────── an error or a signal ──────────────────────────▲
//! ```
//!
//! An exit code is no evidence of an effect. A supervisor may restart a node before it is missed, so a new start time counts too.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use duolog_checker::history::{Event, Fault};
use duolog_checker::recorder::{Recorder, wait_until};

use super::commands::{Commands, Effect};
use super::interrupt::Interrupt;
use super::monitor::{Monitor, Node, Survey};
use super::process::{DEFER, Process};
use crate::observe::Leaders;
use crate::report::progress;
use crate::workload::Stop;

/// A node counts as missing after two surveys in a row, because a busy one may miss one.
const POLLS_MIN: u32 = 2;
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

pub struct Limits {
    pub command: Duration,
    /// Until the cluster notices a fault.
    pub effect: Duration,
    /// Until the cluster is healthy.
    pub recovery: Duration,
    pub poll_interval: Duration,
}

/// What all rounds share.
pub struct Injector<'a> {
    pub commands: &'a Commands,
    pub monitor: &'a dyn Monitor,
    pub nodes: &'a [Node],
    pub limits: Limits,
    pub interrupt: &'a Interrupt,
    pub recorder: &'a Recorder,
    pub leaders: &'a Leaders,
    pub on_fault: &'a dyn Fn(&Event),
}

pub struct Round<'a> {
    pub number: u32,
    /// A key of [`Commands::faults`].
    pub fault: &'a str,
    pub node: &'a Node,
    /// How long the fault lasts after the cluster has noticed it.
    pub hold: Duration,
}

/// The cluster at the last time when it was healthy.
pub struct Baseline {
    survey: Survey,
    time_ms: u64,
}

impl Injector<'_> {
    /// Runs a round, and returns the baseline of the next. After an error, the run is inconclusive and must inject nothing more.
    pub fn run(&self, round: &Round, previous: &Baseline) -> Result<Baseline> {
        let (fault, id) = (&self.commands.faults[round.fault], round.node.id);
        let before = self.wait_healthy(Some(id), &self.interrupt.stop).context("not started")?;
        self.reject_others(round.number, previous, self.restarted(&before.survey, previous))?;
        let undo = self.start(&format!("{DEFER}\n{}", fault.undo), round)?;
        let (outcome, undone) = self.interrupt.protect(|| {
            let injected = self.inject(round, &before);
            let first = undo.finish(self.limits.command, || false).context("the undo command failed");
            let undone =
                if first.is_ok() { Ok(()) } else { self.retry_undo(round).or_else(|_| self.retry_undo(round)) };
            (injected.and(first), undone)
        });
        let recovered = undone.and_then(|()| {
            self.record(Event::FaultEnded { time_ms: self.recorder.now_ms(), node: id });
            self.wait_healthy(None, &self.interrupt.hurry)
        });
        let after = recovered.with_context(|| {
            let cause = outcome.as_ref().map_or_else(|error| format!("{error:#}; "), |()| String::new());
            format!("{cause}THE FAULT MAY STILL BE ACTIVE, so check the cluster")
        })?;
        outcome?;
        // A node that crashes after a pause or an isolation has failed too.
        let is_unplanned = |node: &u32| *node != id || !fault.effect.ends_process();
        self.reject_others(round.number, &before, self.restarted(&after.survey, &before).filter(is_unplanned))?;
        let has_survived = after.survey.has_restarted(id, &before.survey) == Some(false);
        ensure!(!(fault.effect.ends_process() && has_survived), "the command did not end the node's process");
        Ok(after)
    }

    /// Fails if a node has failed since the last round. `round` is an unused number.
    pub fn finish(&self, round: u32, previous: &Baseline) -> Result<()> {
        let last = self.wait_healthy(None, &self.interrupt.stop)?;
        self.reject_others(round, previous, self.restarted(&last.survey, previous))
    }

    /// Waits until all nodes run, the cluster is healthy, and it can do without the node `spare`.
    pub fn wait_healthy(&self, spare: Option<u32>, stop: &Stop) -> Result<Baseline> {
        self.poll(self.limits.recovery, stop, || {
            let (time_ms, survey) = (self.recorder.now_ms(), self.monitor.survey()?);
            if let Some(node) = self.missing(&survey).first() {
                bail!("node {node} is unreachable");
            }
            ensure!(survey.problems.is_empty(), "the cluster is not healthy: {}", survey.problems.join("; "));
            let obstacles = spare.map(|node| self.monitor.obstacles(node)).transpose()?.unwrap_or_default();
            ensure!(obstacles.is_empty(), "the cluster cannot spare the node: {}", obstacles.join("; "));
            Ok(Baseline { survey, time_ms })
        })
    }

    fn inject(&self, round: &Round, before: &Baseline) -> Result<()> {
        let (fault, id) = (&self.commands.faults[round.fault], round.node.id);
        let Interrupt { stop, hurry, .. } = self.interrupt;
        ensure!(!stop.is_requested(), "interrupted");
        self.begin(round.number, id, fault.effect.fault(), self.recorder.now_ms(), round.fault);
        // The first signal lets the command end. Its remote part would continue anyway, and could follow the undo.
        let command = self.start(&fault.inject, round)?;
        command.finish(self.limits.command, || hurry.is_requested()).context("the inject command failed")?;
        let mut missing_before = BTreeSet::new();
        let hit = self.poll(self.limits.effect, stop, || {
            let survey = self.monitor.survey()?;
            // The isolated node itself may have responded.
            let is_alone = fault.effect == Effect::Isolate && survey.running.len() == 1;
            let missing = if is_alone { survey.running.keys().copied().collect() } else { self.missing(&survey) };
            let mut hit = &missing & &missing_before;
            hit.extend(self.restarted(&survey, before));
            missing_before = missing;
            ensure!(!hit.is_empty(), "the command has had no effect");
            Ok(hit)
        })?;
        self.reject_others(round.number, before, hit.into_iter().filter(|node| *node != id))?;
        self.recorder.record(Event::FaultObserved { time_ms: self.recorder.now_ms(), node: id });
        wait_until(round.hold, || stop.is_requested());
        Ok(())
    }

    /// A retry can repair the cluster, but the run stays inconclusive.
    fn retry_undo(&self, round: &Round) -> Result<()> {
        progress("the undo command failed; trying again");
        sleep(self.limits.poll_interval * 10);
        let retry = self.start(&self.commands.faults[round.fault].undo, round)?;
        retry.finish(self.limits.command, || self.interrupt.hurry.is_requested()).context("the last undo failed")
    }

    /// Fails if there are `others`. They count as killed at an unknown time, so that a loss that their mode allows is no violation.
    fn reject_others(&self, round: u32, since: &Baseline, others: impl Iterator<Item = u32>) -> Result<()> {
        let mut names = Vec::new();
        for node in others {
            self.begin(round, node, Fault::Kill, since.time_ms, "not planned");
            names.push(format!("node {node}"));
        }
        ensure!(
            names.is_empty(),
            "{} failed unexpectedly: a command hit the wrong node, or the node crashed or is overloaded",
            names.join(" and ")
        );
        Ok(())
    }

    fn missing(&self, survey: &Survey) -> BTreeSet<u32> {
        self.nodes.iter().map(|node| node.id).filter(|id| !survey.running.contains_key(id)).collect()
    }

    fn restarted(&self, survey: &Survey, since: &Baseline) -> impl Iterator<Item = u32> {
        self.nodes.iter().map(|node| node.id).filter(|id| survey.has_restarted(*id, &since.survey) == Some(true))
    }

    /// Repeats `attempt` until it succeeds. Returns its last error after `limit`.
    fn poll<T>(&self, limit: Duration, stop: &Stop, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let (started, mut count, mut report_at) = (Instant::now(), 0, REPORT_INTERVAL);
        loop {
            ensure!(!stop.is_requested(), "interrupted");
            count += 1;
            match attempt() {
                Ok(value) => return Ok(value),
                Err(error) if count >= POLLS_MIN && started.elapsed() >= limit => {
                    bail!("{error:#} (waited {} s)", limit.as_secs())
                }
                Err(error) if started.elapsed() >= report_at => {
                    progress(&format!("waiting: {error:#}"));
                    report_at += REPORT_INTERVAL;
                }
                Err(_) => {}
            }
            sleep(self.limits.poll_interval);
        }
    }

    fn start(&self, script: &str, round: &Round) -> Result<Process> {
        Process::start(self.commands.shell(script, round.node))
    }

    fn begin(&self, round: u32, node: u32, fault: Fault, time_ms: u64, detail: &str) {
        let leads = self.leaders.led_by(node);
        let detail = if detail == fault.as_str() { String::new() } else { detail.to_owned() };
        self.record(Event::FaultBegan { time_ms, round, node, fault, leads, detail });
    }

    fn record(&self, event: Event) {
        (self.on_fault)(&event);
        self.recorder.record(event);
    }
}

/// Real commands act on a directory that stands for a cluster. The round's node is 1.
#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::super::commands::FaultCommands;
    use super::*;

    /// The files `down-N`, `restarted-N`, `degraded`, `needed`, `late-crash` and `signal` are its state.
    struct Files(TempDir, Interrupt);

    impl Files {
        fn has(&self, name: &str) -> bool {
            self.0.path().join(name).exists()
        }
    }

    impl Monitor for Files {
        fn survey(&self) -> Result<Survey> {
            if self.has("signal") {
                self.1.stop.now();
            }
            let started_ms = |id| if self.has(&format!("restarted-{id}")) { 5_000..5_010 } else { 0..10 };
            let running = (0..3).filter(|id| !self.has(&format!("down-{id}"))).map(|id| (id, Some(started_ms(id))));
            Ok(Survey { running: running.collect(), problems: Vec::from_iter(self.has("degraded").then(String::new)) })
        }

        fn obstacles(&self, _: u32) -> Result<Vec<String>> {
            Ok(Vec::from_iter(self.has("needed").then(String::new)))
        }

        fn risks(&self, _: &[Node]) -> Result<Vec<String>> {
            Ok(Vec::new())
        }
    }

    /// Returns the error and the commands that ran, as in `ok; inject undo`, and the events. `state` is created before the round.
    fn run(state: &str, effect: Effect, inject: &str, undo: &str) -> (String, Vec<Event>) {
        let files = Files(tempfile::tempdir().unwrap(), Interrupt::default());
        let (inject, undo) = (format!("printf ' inject' >> log; {inject}"), format!("printf ' undo' >> log; {undo}"));
        let commands = Commands {
            functions: format!("cd '{}'", files.0.path().display()),
            faults: [("test".to_owned(), FaultCommands { effect, inject, undo })].into(),
            ..Commands::default()
        };
        let none = Duration::ZERO;
        let injector = Injector {
            commands: &commands,
            monitor: &files,
            nodes: &[0, 1, 2].map(|id| Node { id, host: String::new(), port: 0 }),
            limits: Limits { command: Duration::from_secs(600), effect: none, recovery: none, poll_interval: none },
            interrupt: &files.1,
            recorder: &Recorder::start(),
            leaders: &Leaders::default(),
            on_fault: &|_| {},
        };
        let baseline = injector.wait_healthy(None, &files.1.stop).unwrap();
        std::fs::write(files.0.path().join(state), "").unwrap();
        let result = injector.run(&Round { number: 1, fault: "test", node: &injector.nodes[1], hold: none }, &baseline);
        if files.has("late-crash") {
            std::fs::write(files.0.path().join("restarted-2"), "").unwrap();
        }
        let result = result.and_then(|after| injector.finish(2, &after));
        let outcome = result.map_or_else(|error| format!("{error:#}"), |()| "ok".to_owned());
        let log = std::fs::read_to_string(files.0.path().join("log")).unwrap_or_default();
        (format!("{outcome};{log}"), injector.recorder.take())
    }

    #[test]
    fn a_fault_with_its_effect_is_observed() {
        for (effect, inject, undo) in [
            (Effect::Kill, "touch down-$NODE_ID", "mv down-1 restarted-1"),
            // A supervisor is faster than the survey.
            (Effect::Kill, "touch restarted-1", "true"),
            (Effect::Pause, "touch down-1", "rm down-1"),
            (Effect::Isolate, "touch down-0 down-2", "rm down-*"),
        ] {
            let (outcome, events) = run("healthy", effect, inject, undo);
            assert_eq!(outcome, "ok; inject undo");
            assert!(matches!(
                events[..],
                [
                    Event::FaultBegan { node: 1, .. },
                    Event::FaultObserved { node: 1, .. },
                    Event::FaultEnded { node: 1, .. }
                ]
            ));
        }
    }

    #[test]
    fn no_command_runs_unless_the_cluster_can_spare_the_node() {
        for (state, expected) in [
            ("down-2", "node 2 is unreachable"),
            ("degraded", "not healthy"),
            ("needed", "cannot spare"),
            ("restarted-0", "node 0 failed unexpectedly"),
        ] {
            let (outcome, _) = run(state, Effect::Kill, "true", "true");
            assert!(outcome.contains(expected) && outcome.ends_with(';'), "{outcome}");
        }
    }

    #[test]
    fn a_round_that_goes_wrong_is_undone_and_fails() {
        for (inject, undo, expected) in [
            ("echo denied >&2; exit 7", "true", "exit status: 7; denied"),
            ("true", "true", "no effect"),
            ("touch down-1", "rm down-1", "did not end the node's process"),
            ("touch down-2", "rm down-2", "node 2 failed unexpectedly"),
            ("touch down-0 down-2", "rm down-*", "node 0 and node 2 failed unexpectedly"),
            ("touch restarted-1 restarted-2", "true", "node 2 failed unexpectedly"),
            ("touch restarted-1", "touch restarted-0", "node 0 failed unexpectedly"),
            ("touch down-1", "true", "MAY STILL BE ACTIVE"),
            ("touch down-1 signal", "rm down-1", "interrupted"),
        ] {
            let (outcome, _) = run("healthy", Effect::Kill, inject, undo);
            assert!(outcome.contains(expected) && outcome.ends_with("; inject undo"), "{inject}: {outcome}");
        }
    }

    #[test]
    fn a_crash_that_a_supervisor_repairs_is_noticed() {
        for (state, effect, undo, expected) in [
            ("healthy", Effect::Pause, "mv down-1 restarted-1", "node 1 failed unexpectedly"),
            ("healthy", Effect::Isolate, "mv down-1 restarted-1", "node 1 failed unexpectedly"),
            ("late-crash", Effect::Pause, "rm down-1", "node 2 failed unexpectedly"),
        ] {
            let (outcome, _) = run(state, effect, "touch down-1", undo);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }

    #[test]
    fn a_failed_undo_is_repeated_and_inconclusive() {
        let (outcome, _) = run("healthy", Effect::Pause, "touch down-1", "false");
        assert!(outcome.contains("MAY STILL BE ACTIVE") && outcome.ends_with("; inject undo undo undo"), "{outcome}");
        let (outcome, _) = run("flaky", Effect::Pause, "touch down-1", "rm flaky && exit 1; rm down-1");
        assert_eq!(outcome, "the undo command failed: exit status: 1; inject undo undo");
    }
}
