//! The report of a run, as a table or as JSON lines that end with a summary.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use duolog_checker::check::availability::LongestWaits;
use duolog_checker::check::check_back::CheckBackCounts;
use duolog_checker::check::loss_reports::LossCounts;
use duolog_checker::check::messages::MessageCounts;
use duolog_checker::check::nodes::memory::PeakMemory;
use duolog_checker::check::restored::RestoredCounts;
use duolog_checker::check::shares::ShareCounts;
use duolog_checker::check::transactions::TransactionCounts;
use duolog_checker::check::{Findings, TopicCounts, Verdict, Violation};
use duolog_checker::history::{BucketCounts, DefaultClient, History, Origin, Subject, Sync, Topic};
use serde::Serialize;

pub mod html;
mod messages;

use messages::besides;

/// The number of violations shown per property. All are counted.
const SHOWN_PER_PROPERTY: usize = 10;

/// Report content other than the history and the findings.
#[derive(Debug, Default)]
pub struct ReportNotes {
    /// Properties that could not be checked, with the reason.
    pub notes: Vec<String>,
    /// ERROR lines of the nodes' logs: (node, line). They are not violations.
    pub error_lines: Vec<(u32, String)>,
    /// Where data, logs and history were kept.
    pub kept: Option<PathBuf>,
}

#[derive(Serialize)]
struct Summary<'a> {
    kind: &'static str,
    verdict: Verdict,
    violations: usize,
    inconclusive: &'a [String],
    kills: u64,
    pauses: u64,
    /// Rounds by kind of fault.
    faults: &'a BTreeMap<&'static str, u64>,
    acked: u64,
    longest_wait_ms: u64,
    longest_no_ack_ms: u64,
    origin: Option<&'a Origin>,
    seed: u64,
    duration_ms: u64,
    /// By mode, as `sync/async`.
    modes: BTreeMap<String, &'a TopicCounts>,
    /// By topic.
    messages: BTreeMap<&'a str, &'a MessageCounts>,
    default_clients: &'a BTreeMap<DefaultClient, LongestWaits>,
    kafka_transactions: &'a TransactionCounts,
    loss_reports: Option<LossCounts>,
    share_group: Option<ShareCounts>,
    check_back: Option<CheckBackCounts>,
    bucket: Option<BucketCounts>,
    restored: &'a [RestoredCounts],
    peak_memory: Option<PeakMemory>,
    error_lines: usize,
    notes: &'a [String],
    kept: Option<&'a Path>,
}

/// Prints a status message. Unlike `eprintln!`, it survives a closed terminal.
pub fn progress(text: &str) {
    let _ = writeln!(std::io::stderr(), "chaos: {text}");
}

pub fn json(history: &History, findings: &Findings, remarks: &ReportNotes) -> String {
    let mut lines = String::new();
    for violation in shown(findings) {
        let line = serde_json::json!({ "kind": "violation", "violation": violation });
        let _ = writeln!(lines, "{line}");
    }
    for (node, line) in remarks.error_lines.iter().take(SHOWN_PER_PROPERTY) {
        let line = serde_json::json!({ "kind": "error_line", "node": node, "line": line });
        let _ = writeln!(lines, "{line}");
    }
    let summary = Summary {
        kind: "summary",
        verdict: findings.verdict(),
        violations: findings.violations.len(),
        inconclusive: &findings.inconclusive,
        kills: findings.kills,
        pauses: findings.pauses,
        faults: &findings.faults,
        acked: findings.topics.iter().map(|counts| counts.acked).sum(),
        longest_wait_ms: longest_wait_ms(findings),
        longest_no_ack_ms: longest_no_ack_ms(findings),
        origin: history.run.origin.as_ref(),
        seed: history.run.seed,
        duration_ms: history.run.load_end_ms - history.run.load_begin_ms,
        modes: history
            .topics
            .iter()
            .zip(&findings.topics)
            .map(|(topic, counts)| (mode(history, topic), counts))
            .collect(),
        messages: history.message_topics.iter().map(|topic| topic.name.as_str()).zip(&findings.messages).collect(),
        default_clients: &findings.default_clients,
        kafka_transactions: &findings.transactions,
        loss_reports: findings.losses,
        share_group: findings.shares,
        check_back: findings.check_back,
        bucket: findings.bucket,
        restored: &findings.restored,
        peak_memory: findings.memory,
        error_lines: remarks.error_lines.len(),
        notes: &remarks.notes,
        kept: remarks.kept.as_deref(),
    };
    lines + &serde_json::to_string(&summary).expect("plain data becomes JSON") + "\n"
}

pub fn table(history: &History, findings: &Findings, remarks: &ReportNotes) -> String {
    let mut text = origin(history).map_or(String::new(), |origin| format!("\n{origin}"));
    let seconds = (history.run.load_end_ms - history.run.load_begin_ms) / 1_000;
    let faults: Vec<String> = findings.faults.iter().map(|(name, rounds)| format!("{rounds} {name}")).collect();
    let _ = writeln!(
        text,
        "\n{seconds} s, seed {}; faults: {}\n",
        history.run.seed,
        duolog_checker::text::list(&faults, "none")
    );
    let _ = writeln!(
        text,
        "{:<12} {:<47} {:>9} {:>9} {:>13} {:>15} {:>12} {:>14}  verdict",
        "mode",
        "guarantee under these faults",
        "acked",
        "consumed",
        "allowed loss",
        "forbidden loss",
        "no ack (ms)",
        "max wait (ms)"
    );
    for (index, (topic, counts)) in history.topics.iter().zip(&findings.topics).enumerate() {
        let verdict = match violations_of(findings, index) {
            0 => "ok".to_string(),
            violations => format!("VIOLATED ({violations})"),
        };
        let _ = writeln!(
            text,
            "{:<12} {:<47} {:>9} {:>9} {:>13} {:>15} {:>12} {:>14}  {verdict}",
            mode(history, topic),
            guarantee(history, topic),
            counts.acked,
            counts.consumed,
            counts.lost_allowed,
            counts.lost_violation,
            counts.longest_no_ack_ms,
            counts.longest_wait_ms
        );
    }
    text += &messages::table(history, &findings.messages);
    text += &default_clients(findings);
    for (title, counts) in workloads(findings) {
        let _ = writeln!(text, "\n{title}: {counts}");
    }
    if let Some(counts) = findings.bucket {
        let _ = writeln!(text, "\nbucket: {}", bucket(counts));
    }
    for RestoredCounts { backup, under_faults, records, required } in &findings.restored {
        let when = if *under_faults { "under faults" } else { "outside the faults" };
        let _ =
            writeln!(text, "restored {backup}, taken {when}: {records} records; its cut required {required} writes");
    }
    let _ = writeln!(text, "\nlongest wait of any client: {} ms", longest_wait_ms(findings));
    for note in &remarks.notes {
        let _ = writeln!(text, "note: {note}");
    }
    write_list(&mut text, "ERROR lines in the nodes' logs", remarks.error_lines.len(), || {
        remarks
            .error_lines
            .iter()
            .take(SHOWN_PER_PROPERTY)
            .map(|(node, line)| format!("node {node}: {line:.200}"))
            .collect()
    });
    write_list(&mut text, "violations", findings.violations.len(), || {
        shown(findings).map(|violation| describe(history, violation)).collect()
    });
    for reason in &findings.inconclusive {
        let _ = writeln!(text, "inconclusive: {reason}");
    }
    if let Some(kept) = &remarks.kept {
        let _ = writeln!(text, "the files of the run are kept in {}", kept.display());
    }
    let _ = writeln!(
        text,
        "verdict: {}",
        match findings.verdict() {
            Verdict::Passed => "passed",
            Verdict::Inconclusive => "INCONCLUSIVE (counts as failed)",
            Verdict::Violated => "VIOLATED",
        }
    );
    text
}

fn origin(history: &History) -> Option<String> {
    let Origin { started_at, versions, cluster, addresses } = history.run.origin.as_ref()?;
    let kind = if history.run.subject.is_temporary() { "temporary cluster" } else { "cluster" };
    let versions = duolog_checker::text::list(&Vec::from_iter(versions), "unknown");
    Some(format!("{started_at}; {kind} {cluster} at {addresses}; version {versions}"))
}

fn default_clients(findings: &Findings) -> String {
    if findings.default_clients.is_empty() {
        return String::new();
    }
    let mut text = String::from("\ndefault settings    max wait (ms)  with a quorum  with a silent node\n");
    for (client, LongestWaits { any_ms, with_quorum_ms, with_silent_node_ms }) in &findings.default_clients {
        let _ = writeln!(text, "{:<19} {any_ms:>13} {with_quorum_ms:>14} {with_silent_node_ms:>19}", client.as_str());
    }
    text
}

/// The titles and counts of the workloads that have no table, of the loss reports, and of the memory.
fn workloads(findings: &Findings) -> impl Iterator<Item = (&'static str, String)> {
    let shares = findings.shares.map(|ShareCounts { accepted, redelivered, dead_letters }| {
        format!("{accepted} records accepted, {redelivered} delivered again, {dead_letters} dead letters")
    });
    let check_back = findings.check_back.map(|CheckBackCounts { committed, rolled_back, checks }| {
        format!("{committed} transactions committed, {rolled_back} rolled back, {checks} checks")
    });
    let memory = findings.memory.map(|PeakMemory { resident_bytes, limit_bytes }| {
        format!("at most {} MiB per node, with a limit of {} MiB", resident_bytes.div_ceil(1 << 20), limit_bytes >> 20)
    });
    let losses = findings.losses.map(|LossCounts { lost, reported, exported }| {
        format!("{lost} acknowledged records lost, {reported} reported, {exported} exported")
    });
    let all = [
        ("Loss reports", losses),
        ("Kafka transactions", transactions(findings)),
        ("Share group", shares),
        ("Check-back", check_back),
        ("Memory", memory),
    ];
    all.into_iter().filter_map(|(title, counts)| Some((title, counts?)))
}

/// `None` for a run without Kafka transactions.
fn transactions(findings: &Findings) -> Option<String> {
    let TransactionCounts { began, committed, aborted, unknown, fenced, read } = findings.transactions;
    (began > 0).then(|| {
        format!(
            "{began} began, {committed} committed, {aborted} aborted, {unknown} with unknown outcome, \
             {fenced} of fenced producers; committed readers got {read} records"
        )
    })
}

fn bucket(BucketCounts { tiered_records, read_bytes, verified_backups }: BucketCounts) -> String {
    format!(
        "{} records of the final read were only there; the nodes loaded {read_bytes} bytes for readers; \
         {verified_backups} backups verified",
        tiered_records.unwrap_or(0)
    )
}

fn violations_of(findings: &Findings, topic: usize) -> usize {
    findings.violations.iter().filter(|violation| violation.topic == Some(topic as u16)).count()
}

fn mode(history: &History, topic: &Topic) -> String {
    match (history.run.subject, topic.replication) {
        (Subject::PlainKafka, Sync::Sync) => "acks=all".to_owned(),
        (Subject::PlainKafka, Sync::Async) => "acks=1".to_owned(),
        _ => topic.mode(),
    }
}

fn guarantee(history: &History, topic: &Topic) -> &'static str {
    let may_lose_cache = history.run.subject == Subject::Emulated && topic.flush == Sync::Async;
    match topic.replication {
        Sync::Sync if may_lose_cache => "may lose the last 2 s before a cut of all",
        Sync::Async if may_lose_cache => "may lose the last 2 s before a cut",
        Sync::Async if history.run.subject == Subject::PlainKafka => "may lose unread records, and repeat others",
        Sync::Sync => "no acknowledged record is lost",
        Sync::Async => "may lose a failed leader's last 2 s, if unread",
    }
}

fn describe(history: &History, violation: &Violation) -> String {
    let topic = violation.topic.and_then(|topic| history.topics.get(usize::from(topic)));
    let prefix = topic.map_or(String::new(), |topic| format!("topic {} ", topic.name));
    format!("{}: {prefix}{}", violation.property, violation.text)
}

fn shown(findings: &Findings) -> impl Iterator<Item = &Violation> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    findings.violations.iter().filter(move |violation| {
        let count = counts.entry(violation.property).or_default();
        *count += 1;
        *count <= SHOWN_PER_PROPERTY
    })
}

fn write_list(text: &mut String, title: &str, count: usize, lines: impl FnOnce() -> Vec<String>) {
    if count == 0 {
        return;
    }
    let _ = writeln!(text, "\n{title}: {count}");
    for line in lines() {
        let _ = writeln!(text, "  {line}");
    }
}

/// The headline: the longest wait in any table of the report.
fn longest_wait_ms(findings: &Findings) -> u64 {
    let of_kafka = findings.topics.iter().map(|counts| counts.longest_wait_ms);
    let of_rocketmq = findings.messages.iter().map(|counts| counts.longest_wait_ms);
    let of_defaults = findings.default_clients.values().map(|waits| waits.any_ms);
    of_kafka.chain(of_rocketmq).chain(of_defaults).max().unwrap_or(0)
}

fn longest_no_ack_ms(findings: &Findings) -> u64 {
    findings.topics.iter().map(|counts| counts.longest_no_ack_ms).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use duolog_checker::check::{check, fixture};

    #[test]
    fn the_summary_is_the_last_line_and_has_the_fixed_keys() {
        let history = fixture::clean();
        let text = json(&history, &check(&history), &ReportNotes::default());
        let last: serde_json::Value = serde_json::from_str(text.lines().last().expect("a line")).expect("JSON");
        for key in ["violations", "kills", "pauses", "acked", "longest_no_ack_ms", "seed", "verdict"] {
            assert!(!last[key].is_null(), "{key} is missing in {last}");
        }
        for key in ["acked", "open", "redelivered", "consumer_acked", "dead_letters"] {
            assert!(!last["messages"]["letters"][key].is_null(), "{key} is missing in {last}");
        }
        for key in ["acked", "consumed", "lost_allowed", "lost_violation", "longest_wait_ms"] {
            assert!(!last["modes"]["sync/async"][key].is_null(), "{key} is missing in {last}");
        }
    }

    #[test]
    fn every_format_has_the_counts_of_the_loss_reports() {
        let history = fixture::clean();
        let mut findings = check(&history);
        findings.losses = Some(LossCounts { lost: 9, reported: 8, exported: 7 });
        let notes = ReportNotes::default();
        for text in [table(&history, &findings, &notes), html::page(&history, &findings, &notes)] {
            assert!(text.contains("9 acknowledged records lost, 8 reported, 7 exported"), "{text}");
        }
        assert!(json(&history, &findings, &notes).contains(r#""loss_reports":{"lost":9,"reported":8,"exported":7}"#));
    }

    #[test]
    fn the_table_names_the_verdict() {
        let history = fixture::clean();
        let text = table(&history, &check(&history), &ReportNotes::default());
        assert!(text.contains("verdict: passed"), "{text}");
    }
}
