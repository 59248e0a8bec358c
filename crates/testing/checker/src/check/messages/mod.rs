//! Checkers for the guarantees to RocketMQ clients, one file per property.

mod contents;
mod copies;
mod counts;
mod dead_letters;
mod delays;
mod deliveries;
mod drained;
mod enough;
mod filtered;
mod lost;
mod order;
mod recalls;
mod remoting;
mod responses;
mod transactions;
mod view;

pub use counts::MessageCounts;

use super::{Findings, View, Violation};
use crate::history::messages::MessagePosition;
use deliveries::{after_ack, attempts, invisible};
use view::MessageView;

/// Runs every checker, if the run had RocketMQ clients.
pub fn check(records: &View, findings: &mut Findings) {
    let history = records.history;
    if history.message_topics.is_empty() {
        return;
    }
    let view = MessageView::new(history);
    counts::count(&view, records.first_fault_ms(), findings);
    contents::check(&view, findings);
    lost::check(&view, &records.faults, findings);
    after_ack::check(&view, findings);
    attempts::check(&view, findings);
    invisible::check(&view, records, findings);
    order::check(&view, findings);
    transactions::check(&view, findings);
    delays::check(&view, findings);
    recalls::check(&view, findings);
    dead_letters::check(&view, findings);
    filtered::check(&view, findings);
    copies::check(&view, findings);
    remoting::check(&view, findings);
    responses::check(history, &view, findings);
    drained::check(&view, findings);
    enough::check(&view, findings);
}

impl Findings {
    fn of_message(&mut self, property: &'static str, view: &MessageView, topic: u16, text: String) {
        let text = format!("topic {}: {text}", view.topics[usize::from(topic)].name);
        self.violations.push(Violation { property, topic: None, text });
    }

    fn at_spot(&mut self, property: &'static str, view: &MessageView, spot: MessagePosition, text: String) {
        let text = format!("partition {}, offset {}: {text}", spot.partition, spot.offset);
        self.of_message(property, view, spot.topic, text);
    }
}
