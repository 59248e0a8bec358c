//! A self-contained HTML report: the verdict, one timeline, the findings and a table per mode.

mod plot;
mod series;

use std::fmt::Write;

use duolog_checker::check::{Findings, TopicCounts, Verdict};
use duolog_checker::history::History;

use super::{
    ReportNotes, besides, describe, guarantee, longest_wait_ms, mode, origin, shown, violations_of, workloads,
};
use series::Timeline;

const THEME: &str = include_str!("../../../../../crates/console/web/src/theme.css");
const LAYOUT: &str = include_str!("report.css");

pub fn page(history: &History, findings: &Findings, remarks: &ReportNotes) -> String {
    let timeline = Timeline::new(history);
    let (_, verdict, _) = verdict(findings);
    let mut html = format!(
        "<!doctype html>\n<html lang='en'>\n<meta charset='utf-8'>\n\
         <meta name='viewport' content='width=device-width, initial-scale=1'>\n\
         <title>{verdict}: Duolog chaos, seed {}</title>\n<style>\n{THEME}{LAYOUT}</style>\n",
        history.run.seed
    );
    html += &header(history, findings, timeline.bands.len());
    // The ids of a deployment need not start at 0.
    let numbered_nodes = if history.run.subject.is_temporary() { history.run.node_count } else { 0 };
    let hint = "<p class='muted'>Shaded periods have a fault. Point at a bar to see its details.</p>";
    html += &section("Timeline", &(plot::timeline(&timeline, numbered_nodes) + hint));
    html += &list("Violations", findings.violations.len(), shown(findings).map(|found| describe(history, found)));
    html += &list("Why the run is inconclusive", findings.inconclusive.len(), findings.inconclusive.iter().cloned());
    html += &default_clients(findings);
    html += &modes(history, findings);
    html += &messages(history, findings);
    for (title, counts) in workloads(findings) {
        html += &section(title, &format!("<p>{}.</p>", escape(&counts)));
    }
    if let Some(counts) = findings.bucket {
        html += &section("Bucket", &format!("<p>{}.</p>", super::bucket(counts)));
    }
    html += &list("Notes", remarks.notes.len(), remarks.notes.iter().cloned());
    let lines = remarks.error_lines.iter().take(super::SHOWN_PER_PROPERTY);
    let lines = lines.map(|(node, line)| format!("node {node}: {line}"));
    html += &list("ERROR lines in the nodes' logs", remarks.error_lines.len(), lines);
    html + "</html>\n"
}

/// The CSS class, the name and the meaning of the verdict.
fn verdict(findings: &Findings) -> (&'static str, &'static str, &'static str) {
    match findings.verdict() {
        Verdict::Passed => ("ok", "Passed", "Every guarantee that was checked held."),
        Verdict::Inconclusive => ("warn", "Inconclusive", "The run proves too little, so it counts as failed."),
        Verdict::Violated => ("bad", "Violated", "A guarantee did not hold. The violations follow the timeline."),
    }
}

fn header(history: &History, findings: &Findings, faults: usize) -> String {
    let (run, (class, verdict, meaning)) = (&history.run, verdict(findings));
    let total = |count: fn(&TopicCounts) -> u64| grouped(findings.topics.iter().map(count).sum());
    let mut html = format!(
        "<header class='{class}'>\n<p class='muted'>Duolog chaos, seed {}{}</p>\n<h1>{verdict}</h1>\n<p>{meaning}</p>\n<dl>\n",
        run.seed,
        origin(history).map_or(String::new(), |origin| format!("; {}", escape(&origin)))
    );
    let injected =
        if run.without_faults { "none".to_string() } else { format!("{faults} in a cluster of {}", run.node_count) };
    for (name, value) in [
        ("Longest wait of any client", format!("{} ms", grouped(longest_wait_ms(findings)))),
        ("Load", format!("{} s", (run.load_end_ms - run.load_begin_ms) / 1_000)),
        ("Node faults", injected),
        ("Kafka records acknowledged", total(|counts| counts.acked)),
        ("Lost, allowed by the mode", total(|counts| counts.lost_allowed)),
        ("Lost, not allowed", total(|counts| counts.lost_violation)),
        ("Violations", findings.violations.len().to_string()),
    ] {
        let _ = writeln!(html, "<div><dt>{name}</dt><dd>{value}</dd></div>");
    }
    html + "</dl>\n</header>\n"
}

fn default_clients(findings: &Findings) -> String {
    if findings.default_clients.is_empty() {
        return String::new();
    }
    let mut html = String::from(
        "<table>\n<tr><th>Client<th>Longest wait, ms<th>With a healthy quorum<th>With a frozen node or a dead machine\n",
    );
    for (client, waits) in &findings.default_clients {
        let waits = cells(&[waits.any_ms, waits.with_quorum_ms, waits.with_silent_node_ms]);
        let _ = writeln!(html, "<tr><td>{}{waits}", client.as_str());
    }
    section("Kafka clients with default settings", &(html + "</table>"))
}

fn modes(history: &History, findings: &Findings) -> String {
    let mut html = String::from(
        "<table>\n<tr><th>Replication/flush<th class='words'>Guarantee under these faults<th>Acknowledged<th>Seen\
         <th>Lost, allowed<th>Lost, not allowed<th>Duplicates<th>Longest without an ack<th>Longest wait<th>Verdict\n",
    );
    for (index, (topic, counts)) in history.topics.iter().zip(&findings.topics).enumerate() {
        let _ = writeln!(
            html,
            "<tr><td>{}<td class='words'>{}{} ms<td>{} ms<td>{}",
            escape(&mode(history, topic)),
            escape(guarantee(history, topic)),
            cells(&[
                counts.acked,
                counts.consumed,
                counts.lost_allowed,
                counts.lost_violation,
                counts.duplicates,
                counts.longest_no_ack_ms
            ]),
            grouped(counts.longest_wait_ms),
            badge(violations_of(findings, index))
        );
    }
    section("Kafka clients", &(html + "</table>"))
}

fn messages(history: &History, findings: &Findings) -> String {
    if findings.messages.is_empty() {
        return String::new();
    }
    let mut html = String::from(
        "<table>\n<tr><th>Topic<th>Acknowledged<th>Unknown<th>Rejected<th>Delivered<th>Redelivered<th>Consumer acks\
         <th>Lost, allowed<th>Lost, not allowed<th>Longest without an ack<th>Longest wait<th class='words'>Details<th>Verdict\n",
    );
    for (topic, counts) in history.message_topics.iter().zip(&findings.messages) {
        let prefix = format!("topic {}:", topic.name);
        let broken = findings.violations.iter().filter(|violation| violation.text.starts_with(&prefix)).count();
        let _ = writeln!(
            html,
            "<tr><td>{}{} ms<td>{} ms<td class='words'>{}<td>{}",
            escape(&topic.name),
            cells(&[
                counts.acked,
                counts.open,
                counts.rejected,
                counts.delivered,
                counts.redelivered,
                counts.consumer_acked,
                counts.lost_allowed,
                counts.lost - counts.lost_allowed,
                counts.longest_no_ack_ms
            ]),
            grouped(counts.longest_wait_ms),
            escape(&besides(topic.kind, counts)),
            badge(broken)
        );
    }
    section("RocketMQ clients", &(html + "</table>"))
}

fn cells(numbers: &[u64]) -> String {
    numbers.iter().fold(String::new(), |html, number| html + "<td>" + &grouped(*number))
}

fn badge(violations: usize) -> String {
    match violations {
        0 => "<span class='badge ok'>ok</span>".to_string(),
        count => format!("<span class='badge bad'>violated ({count})</span>"),
    }
}

/// A section with some of `count` lines of text. Empty if there are none.
fn list(title: &str, count: usize, lines: impl Iterator<Item = String>) -> String {
    if count == 0 {
        return String::new();
    }
    let items: Vec<String> = lines.map(|line| format!("<li>{}", escape(&line))).collect();
    let part = if items.len() < count { format!(" ({} shown)", items.len()) } else { String::new() };
    section(&format!("{title}: {count}{part}"), &format!("<ul>\n{}\n</ul>", items.join("\n")))
}

fn section(title: &str, html: &str) -> String {
    format!("<section>\n<h2>{}</h2>\n{html}\n</section>\n", escape(title))
}

/// Escapes the content of an element. No attribute holds text from a history.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// `1,234,567`.
fn grouped(number: u64) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1_000), number % 1_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use duolog_checker::check::check;
    use duolog_checker::check::fixture::{Fixture, SYNC};
    use duolog_checker::history::{DefaultClient, Event, Origin};

    fn of(fixture: &Fixture, remarks: &ReportNotes) -> String {
        page(&fixture.history, &check(&fixture.history), remarks)
    }

    #[test]
    fn page_is_self_contained_and_opens_with_verdict_and_timeline() {
        let html = of(&Fixture::clean(), &ReportNotes::default());
        for banned in ["http:", "https:", "<script", "src=", "@import", "url(", "<link"] {
            assert!(!html.contains(banned), "{banned}");
        }
        assert_eq!(html.matches("<svg").count(), 1);
        let parts = ["<h1>Passed", "kill of node 1 at 2.0 s, 500 ms", "class='rate'", "class='tail'", "<table"];
        assert!(parts.map(|part| html.find(part).expect(part)).is_sorted(), "{html}");
    }

    #[test]
    fn header_has_the_origin_and_the_longest_wait_of_any_client() {
        let mut history = Fixture::clean().history;
        history.run.origin = Some(Origin {
            started_at: "2027-01-02T10:00:00Z".into(),
            versions: ["0.1.0".into()].into(),
            cluster: "<staging>".into(),
            addresses: "broker:9092".into(),
        });
        let mut findings = check(&history);
        findings.messages[0].longest_wait_ms = 66_000;
        assert!(header(&history, &findings, 0).contains("any client</dt><dd>66,000 ms"));
        findings.default_clients.entry(DefaultClient::Consumer).or_default().any_ms = 71_000;
        let html = header(&history, &findings, 0);
        for part in ["any client</dt><dd>71,000 ms", "2027-01-02", "0.1.0", "&lt;staging&gt;", "broker:9092"] {
            assert!(html.contains(part), "{part} is missing in {html}");
        }
    }

    #[test]
    fn theme_defines_every_token() {
        let html = of(&Fixture::clean(), &ReportNotes::default());
        for rest in html.split("var(").skip(1).chain(include_str!("plot.rs").split("var(").skip(1)) {
            let (token, _) = rest.split_once(')').expect("a closing parenthesis");
            assert!(html.contains(&format!("{token}:")), "{token} is not defined");
        }
    }

    #[test]
    fn violation_is_shown_and_text_is_escaped() {
        let mut fixture = Fixture::clean();
        fixture.append_duplicate(SYNC, 0, 1);
        fixture.history.topics[0].name = "<b>".to_string();
        for event in &mut fixture.history.events {
            if let Event::FaultBegan { detail, .. } = event {
                *detail = "<b>".to_string();
            }
        }
        let remarks =
            ReportNotes { notes: vec!["<b>".to_string()], error_lines: vec![(0, "<b>".to_string())], kept: None };
        let html = of(&fixture, &remarks);
        assert!(html.contains("<h1>Violated") && html.contains("violated (2)"), "{html}");
        assert!(html.contains("topic &lt;b&gt;") && !html.contains("<b>"), "{html}");
    }
}
