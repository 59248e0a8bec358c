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
        "\n{:<width$} {:>7} {:>8} {:>9} {:>10} {:>12} {:>7} {:>13} {:>15} {:>12} {:>14}  details",
        "RocketMQ clients",
        "sent",
        "unknown",
        "rejected",
        "delivered",
        "redelivered",
        "acked",
        "allowed loss",
        "forbidden loss",
        "no ack (ms)",
        "max wait (ms)"
    );
    for (topic, counts) in history.message_topics.iter().zip(counts) {
        let MessageCounts { acked, open, rejected, delivered, redelivered, consumer_acked, longest_no_ack_ms, .. } =
            counts;
        // Classic consumers commit offsets instead.
        let consumer_acked = if topic.kind == Kind::Remoting { "-".to_owned() } else { consumer_acked.to_string() };
        let _ = writeln!(
            text,
            "{:<width$} {acked:>7} {open:>8} {rejected:>9} {delivered:>10} {redelivered:>12} {consumer_acked:>7} \
             {:>13} {:>15} {longest_no_ack_ms:>12} {:>14}  {}",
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
