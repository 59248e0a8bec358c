//! Checks the cluster's loss reports against the history.
//!
//! - `loss_unreported`: every lost record is in a report, by its partition, offset, leader and time.
//! - `loss_export`: the export of a complete topic has the record, unless the node that saved it has lost its files.
//! - `loss_unsettled`: a leader that returns responds. If its disk is intact, its report is complete.
//! - `loss_false_alarm`: only a rebuild reports a `sync/sync` topic, and planned changes leave no open report.

#[cfg(test)]
mod tests;

use serde::Serialize;

use super::{Findings, View};
use crate::history::losses::{Losses, Report, Window};
use crate::history::{Event, Fault, Sync, Value};
use crate::text;

/// How long a disk fault lasts beyond its end. Under the power-loss guard, each further crash counts as a power loss.
const AFTERMATH_MS: u64 = 30_000;
/// A leader has returned and responded this long after its term. Later disk faults excuse nothing.
const RESPONSE_MS: u64 = 60_000;

/// The acknowledged records and messages that are lost. Each count includes the next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct LossCounts {
    pub lost: u64,
    pub reported: u64,
    pub exported: u64,
}

/// An acknowledged record or message that the final read lacks. `None` is what its client did not learn.
#[derive(Debug)]
pub(super) struct LostRecord {
    pub topic: String,
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    pub value: Value,
    pub by: Option<u32>,
    /// The leader acknowledged it between these two times.
    pub sent_ms: u64,
    pub acked_ms: u64,
}

/// A fault after which a node may lack entries that it had written.
struct DiskFault {
    node: u32,
    begin_ms: u64,
    end_ms: u64,
    /// Whether it can also take the records that the node had saved before.
    takes_saved: bool,
}

struct Checker<'a> {
    view: &'a View<'a>,
    losses: &'a Losses,
    disk_faults: Vec<DiskFault>,
}

/// Runs after the checkers that find the lost records. A history without reports passes.
pub fn check(view: &View, findings: &mut Findings) {
    let losses = view.history.events.iter().find_map(|event| match event {
        Event::Losses(losses) => Some(losses),
        _ => None,
    });
    let Some(losses) = losses else { return };
    let checker = Checker { view, losses, disk_faults: disk_faults(view) };
    let mut counts = LossCounts::default();
    for record in std::mem::take(&mut findings.lost) {
        checker.check_record(&record, &mut counts, findings);
    }
    findings.losses = Some(counts);
    for report in &losses.reports {
        checker.check_settled(report, findings);
        if !report.is_rebuild {
            checker.check_alarm(report, findings);
        }
    }
}

fn disk_faults(view: &View) -> Vec<DiskFault> {
    let mut all = Vec::new();
    for fault in &view.faults {
        if matches!(fault.fault, Fault::PowerLoss | Fault::FailingDisk | Fault::FullDisk | Fault::FlippedBit) {
            all.push(DiskFault {
                node: fault.node,
                begin_ms: fault.time_ms,
                end_ms: fault.end_ms.unwrap_or(u64::MAX),
                // A node deletes an index of saved records that it cannot replace.
                takes_saved: fault.fault == Fault::FailingDisk,
            });
        }
    }
    for event in &view.history.events {
        let (time_ms, node, takes_saved) = match *event {
            Event::DiskFault { time_ms, node } => (time_ms, node, false),
            Event::DiskReplaced { time_ms, node } => (time_ms, node, true),
            _ => continue,
        };
        all.push(DiskFault { node, begin_ms: time_ms, end_ms: time_ms, takes_saved });
    }
    all
}

impl Checker<'_> {
    fn check_record(&self, record: &LostRecord, counts: &mut LossCounts, findings: &mut Findings) {
        counts.lost += 1;
        // Offsets are reused and times are inexact, so several reports may match.
        let reports = self.losses.reports.iter().filter(|report| {
            report.window.overlaps(record.sent_ms, record.acked_ms)
                && report.leader.zip(record.by).is_none_or(|(leader, by)| leader == by)
        });
        let matching: Vec<_> = reports
            .filter_map(|report| Some((report, report.find(&record.topic, record.partition, record.offset)?)))
            .collect();
        let Some((report, topic)) = matching.first() else {
            findings.of_cluster("loss_unreported", format!("{}, but no loss report has it", describe(record)));
            return;
        };
        counts.reported += 1;
        if matching.iter().any(|(_, topic)| topic.export.as_ref().is_ok_and(|saved| saved.contains(&record.value))) {
            counts.exported += 1;
            return;
        }
        let is_excused = matching
            .iter()
            .any(|(report, topic)| !topic.is_complete || (topic.export.is_err() && self.may_lack_saved(report)));
        if !is_excused {
            let problem = match &topic.export {
                Ok(_) => "lacks it".to_owned(),
                Err(error) => format!("failed: {error}"),
            };
            let text = format!("{}, and the export of the complete report {} {problem}", describe(record), report.id);
            findings.of_cluster("loss_export", text);
        }
    }

    fn may_lack_saved(&self, report: &Report) -> bool {
        let since = Window { until_ms: None, ..report.window };
        report.saved_on.is_some_and(|node| {
            !self.losses.members.contains(&node) || self.disk_faults_in(node, since).any(|fault| fault.takes_saved)
        })
    }

    fn check_settled(&self, report: &Report, findings: &mut Findings) {
        let Some(leader) = report.leader.filter(|leader| self.losses.members.contains(leader)) else { return };
        let Some(topic) = report.topics.iter().find(|topic| !topic.is_complete) else { return };
        let window = Window { until_ms: report.window.until_ms.map(|end_ms| end_ms + RESPONSE_MS), ..report.window };
        let problem = if !report.has_leader_responded {
            "is a member, but has not responded"
        } else if self.disk_faults_in(leader, window).next().is_none() {
            "has returned with an intact disk"
        } else {
            return;
        };
        let text =
            format!("topic {}: report {} is incomplete; its leader, node {leader}, {problem}", topic.name, report.id);
        findings.of_cluster("loss_unsettled", text);
    }

    fn check_alarm(&self, report: &Report, findings: &mut Findings) {
        for topic in &report.topics {
            if topic.durability == "sync/sync" || self.was_always_durable(&topic.name) {
                let text = format!("topic {}: its mode is sync/sync, but report {} lists it", topic.name, report.id);
                findings.of_cluster("loss_false_alarm", text);
            }
        }
        let since_ms = self.losses.faults_known_since_ms.filter(|since_ms| *since_ms <= report.window.from_ms);
        let Some(since_ms) = since_ms else { return };
        let mut faults = self.view.faults.iter().filter(|fault| fault.time_ms >= since_ms);
        if faults.all(|fault| matches!(fault.fault, Fault::Stop | Fault::Transfer | Fault::Members | Fault::Sighup)) {
            let text = format!("report {} is open, but all changes since {since_ms} ms were planned", report.id);
            findings.of_cluster("loss_false_alarm", text);
        }
    }

    fn was_always_durable(&self, name: &str) -> bool {
        let history = self.view.history;
        let fixed = history.topics.iter().filter(|_| self.losses.has_fixed_modes);
        let of_kafka = fixed.map(|topic| (topic.name.as_str(), topic.replication, topic.flush));
        let of_rocketmq =
            history.message_topics.iter().map(|topic| (topic.name.as_str(), topic.replication, topic.flush));
        of_kafka.chain(of_rocketmq).any(|topic| topic == (name, Sync::Sync, Sync::Sync))
    }

    fn disk_faults_in(&self, node: u32, window: Window) -> impl Iterator<Item = &DiskFault> {
        self.disk_faults.iter().filter(move |fault| {
            fault.node == node && window.overlaps(fault.begin_ms, fault.end_ms.saturating_add(AFTERMATH_MS))
        })
    }
}

fn describe(record: &LostRecord) -> String {
    format!(
        "topic {}: {} (partition {}, offset {}, node {}) was acknowledged at {} ms and is lost",
        record.topic,
        record.value,
        text::or(record.partition, "unknown"),
        text::or(record.offset, "unknown"),
        text::or(record.by, "unknown"),
        record.acked_ms
    )
}
