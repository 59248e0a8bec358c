//! Checkers for a recorded history, one file per property.
//!
//! Each file has one `check(&View, &mut Findings)`. A finding is a violation or makes the run inconclusive
//! ([`Findings::inconclusive`]). A run passes if it has neither.

pub mod availability;
pub mod bucket;
pub mod check_back;
pub mod committed_offsets;
pub mod compaction;
mod deployment;
pub mod enough;
pub mod fixture;
pub mod loss_reports;
pub mod messages;
pub mod nodes;
pub mod records;
pub mod restored;
pub mod shares;
pub mod transactions;
mod view;

pub use view::View;

use std::collections::BTreeMap;

use serde::Serialize;

use crate::history::{BucketCounts, DefaultClient, History, PartitionKey};
use check_back::CheckBackCounts;
use messages::MessageCounts;
use shares::ShareCounts;
use transactions::TransactionCounts;

/// A violated guarantee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The name of the checker that found it.
    pub property: &'static str,
    pub topic: Option<u16>,
    /// A description with the position and time, for looking it up in the history.
    pub text: String,
}

/// Statistics of one topic's acknowledged records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TopicCounts {
    pub acked: u64,
    /// Distinct records that a consumer saw.
    pub consumed: u64,
    /// Acknowledged records whose loss the mode allows.
    pub lost_allowed: u64,
    /// Acknowledged records whose loss is a violation.
    pub lost_violation: u64,
    /// Additional copies of records in the log.
    pub duplicates: u64,
    /// The longest time under load without an acknowledgement.
    pub longest_no_ack_ms: u64,
    /// The longest time from the send of a record to its acknowledgement, since the first fault.
    pub longest_wait_ms: u64,
}

#[derive(Debug, Default)]
pub struct Findings {
    pub violations: Vec<Violation>,
    /// The reasons why the run is inconclusive.
    pub inconclusive: Vec<String>,
    /// Indexed like [`History::topics`].
    pub topics: Vec<TopicCounts>,
    /// Indexed like [`History::message_topics`].
    pub messages: Vec<MessageCounts>,
    /// Empty in a run without clients with default settings.
    pub default_clients: BTreeMap<DefaultClient, availability::LongestWaits>,
    /// All zero in a run without Kafka transactions.
    pub transactions: TransactionCounts,
    /// `None` in a run without a share group.
    pub shares: Option<ShareCounts>,
    /// `None` in a run without check-back.
    pub check_back: Option<CheckBackCounts>,
    /// `None` unless the run has recorded its use of the bucket.
    pub bucket: Option<BucketCounts>,
    /// One per restored backup.
    pub restored: Vec<restored::RestoredCounts>,
    /// That of the node with the highest peak; `None` unless the run has measured it.
    pub memory: Option<nodes::memory::PeakMemory>,
    /// `None` unless the run has read the loss reports.
    pub losses: Option<loss_reports::LossCounts>,
    /// The input of [`loss_reports`].
    lost: Vec<loss_reports::LostRecord>,
    pub kills: u64,
    pub pauses: u64,
    /// Rounds by [`Fault::as_str`](crate::history::Fault::as_str).
    pub faults: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    Inconclusive,
    Violated,
}

impl Findings {
    pub fn verdict(&self) -> Verdict {
        match (self.violations.is_empty(), self.inconclusive.is_empty()) {
            (false, _) => Verdict::Violated,
            (true, false) => Verdict::Inconclusive,
            (true, true) => Verdict::Passed,
        }
    }

    fn at(&mut self, property: &'static str, partition_key: PartitionKey, text: String) {
        let text = format!("partition {}: {text}", partition_key.partition);
        self.violations.push(Violation { property, topic: Some(partition_key.topic), text });
    }

    fn of_topic(&mut self, property: &'static str, topic: u16, text: String) {
        self.violations.push(Violation { property, topic: Some(topic), text });
    }

    fn of_cluster(&mut self, property: &'static str, text: String) {
        self.violations.push(Violation { property, topic: None, text });
    }
}

/// Runs every checker.
pub fn check(history: &History) -> Findings {
    let view = View::new(history);
    let mut findings = Findings { topics: vec![TopicCounts::default(); history.topics.len()], ..Findings::default() };
    records::lost::check(&view, &mut findings);
    records::acked_offset::check(&view, &mut findings);
    records::duplicates::check(&view, &mut findings);
    records::dense::check(&view, &mut findings);
    records::stable_reads::check(&view, &mut findings);
    records::read_order::check(&view, &mut findings);
    records::order::check(&view, &mut findings);
    records::high_watermark::check(&view, &mut findings);
    committed_offsets::check(&view, &mut findings);
    compaction::check(&history.events, &mut findings);
    nodes::equal_replicas::check(&view, &mut findings);
    nodes::liveness::check(&view, &mut findings);
    nodes::full_disk::check(&view, &mut findings);
    nodes::memory::check(&view, &mut findings);
    nodes::processes::check(&view, &mut findings);
    availability::check(&view, &mut findings);
    bucket::check(&view, &mut findings);
    restored::check(&view, &mut findings);
    deployment::check(&view, &mut findings);
    enough::check(&view, &mut findings);
    messages::check(&view, &mut findings);
    loss_reports::check(&view, &mut findings);
    transactions::check(history, &mut findings);
    shares::check(&history.events, &mut findings);
    check_back::check(&history.events, &mut findings);
    findings
}
