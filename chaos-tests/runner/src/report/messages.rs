//! The report table for RocketMQ clients.

use std::fmt::Write;

use duolog_checker::check::messages::MessageCounts;
use duolog_checker::history::History;
use duolog_checker::history::messages::Kind;

/// Returns an empty string for a run without RocketMQ clients.
pub fn table(history: &History, counts: &[MessageCounts]) -> String {
    let mut text = String::new();
    if counts.is_empty() {
        return text;
    }
    let width = history.message_topics.iter().map(|topic| topic.name.len()).fold(16, usize::max);
    let _ = writeln!(
        text,
        "\n{:<width$} {:>7} {:>7} {:>8} {:>10} {:>11} {:>7} {:>9} {:>6} {:>10} {:>12}  details",
        "RocketMQ clients",
        "sent",
        "unknown",
        "rejected",
        "delivered",
        "redelivered",
        "acked",
        "lost: ok",
        "not ok",
        "no ack, ms",
        "max wait, ms"
    );
    for (topic, counts) in history.message_topics.iter().zip(counts) {
        let MessageCounts { acked, open, rejected, delivered, redelivered, consumer_acked, longest_no_ack_ms, .. } =
            counts;
        let _ = writeln!(
            text,
            "{:<width$} {acked:>7} {open:>7} {rejected:>8} {delivered:>10} {redelivered:>11} {consumer_acked:>7} \
             {:>9} {:>6} {longest_no_ack_ms:>10} {:>12}  {}",
            topic.name,
            counts.lost_allowed,
            counts.lost - counts.lost_allowed,
            counts.longest_wait_ms,
            besides(topic.kind, counts)
        );
    }
    text
}

pub fn besides(kind: Kind, counts: &MessageCounts) -> String {
    let MessageCounts { committed, rolled_back, checked, recalled, recalled_late, dead_letters, .. } = counts;
    match kind {
        Kind::Normal | Kind::Fifo | Kind::Filtered => String::new(),
        Kind::Delay => format!("{} delayed, {recalled} recalled, {recalled_late} too late", counts.delayed),
        Kind::Transaction => format!("{committed} committed, {rolled_back} rolled back, {checked} of them checked"),
        Kind::Letters => format!("{dead_letters} dead letters"),
        Kind::Remoting => format!(
            "{} locks granted, {} rejected, {} offset commits, {} sent back, {committed} committed, {rolled_back} rolled back",
            counts.locks_granted, counts.locks_rejected, counts.offset_commits, counts.sent_back
        ),
    }
}
