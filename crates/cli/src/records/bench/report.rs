//! The results of `duolog bench`, as JSON and as a table.

use std::collections::BTreeMap;

use duolog_types::{Durability, FlushMode, ReplicationMode};
use serde::Serialize;

use super::load::{Shape, Tally};
use crate::terminal::output::{Table, or_dash};

/// The result for one topic.
#[derive(Debug, Serialize)]
pub(super) struct Measurement {
    topic: String,
    partitions: u64,
    replicas: u32,
    durability: String,
    ack_survives: &'static str,
    seconds: f64,
    /// Acknowledged records.
    records: u64,
    records_per_second: f64,
    /// Of record values, in millions of bytes.
    megabytes_per_second: f64,
    /// Per batch. `None` if no batch was acknowledged.
    latency_ms: Option<Latency>,
    /// Acknowledged batches that were sent more than once.
    retried_batches: u64,
    failed_batches: u64,
    /// Failed batches, by error message.
    errors: BTreeMap<String, u64>,
    unsent_records: u64,
    reached_byte_limit: bool,
}

#[derive(Debug, Clone, Copy, Serialize)]
struct Latency {
    p50: f64,
    p99: f64,
    max: f64,
}

/// A topic under load.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) topic: String,
    pub(super) partitions: u64,
    pub(super) replicas: u32,
    pub(super) durability: Durability,
}

impl Measurement {
    pub(super) fn new(target: Target, shape: Shape, tally: Tally) -> Self {
        let Target { topic, partitions, replicas, durability } = target;
        let records = tally.acknowledged * shape.batch_records;
        let seconds = tally.elapsed.as_secs_f64();
        let records_per_second = records as f64 / seconds;
        let ms = |quantile| tally.latency.value_at_quantile(quantile) as f64 / 1e3;
        Self {
            topic,
            partitions,
            replicas,
            durability: durability.to_string(),
            ack_survives: ack_survives(durability, replicas),
            seconds,
            records,
            records_per_second,
            megabytes_per_second: records_per_second * shape.record_bytes as f64 / 1e6,
            latency_ms: (records > 0).then(|| Latency { p50: ms(0.5), p99: ms(0.99), max: ms(1.0) }),
            retried_batches: tally.retried,
            failed_batches: tally.errors.values().sum(),
            errors: tally.errors,
            unsent_records: tally.unsent * shape.batch_records,
            reached_byte_limit: tally.is_cut_short,
        }
    }

    pub(super) fn has_errors(&self) -> bool {
        self.failed_batches > 0
    }

    /// What the table's row does not show.
    pub(super) fn notes(&self) -> Vec<String> {
        let Self { durability, seconds, unsent_records, .. } = self;
        let mut notes = Vec::new();
        if self.reached_byte_limit {
            notes
                .push(format!("{durability}: reached its share of the disk after {seconds:.1} s; --max-mib raises it"));
        }
        if *unsent_records > 0 {
            notes.push(format!(
                "{durability}: fell {unsent_records} records behind --rate; lower it or raise --concurrency"
            ));
        }
        if self.retried_batches > 0 {
            notes.push(format!(
                "{durability}: batches retried after a leader change or a timeout: {}",
                self.retried_batches
            ));
        }
        if let Some((error, batches)) = self.errors.iter().max_by_key(|(_, batches)| **batches) {
            notes.push(format!("{durability}: {batches} of {} errors: {error}", self.failed_batches));
        }
        notes
    }
}

pub(super) fn table(measurements: &[Measurement]) -> Table {
    let mut table =
        Table::new(&["MODE", ">RECORDS/S", ">MB/S", ">P50 MS", ">P99 MS", ">MAX MS", ">ERRORS", "AN ACK SURVIVES"]);
    for row in measurements {
        let ms = |pick: fn(Latency) -> f64| or_dash(row.latency_ms.map(pick).map(rounded));
        table.row(vec![
            row.durability.clone(),
            format!("{:.0}", row.records_per_second),
            rounded(row.megabytes_per_second),
            ms(|latency| latency.p50),
            ms(|latency| latency.p99),
            ms(|latency| latency.max),
            row.failed_batches.to_string(),
            row.ack_survives.to_owned(),
        ]);
    }
    table
}

/// `0.42`, `4.20`, `42.0`, `420`.
fn rounded(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}

/// The short form of the table in `docs/concepts/durability.md`. A failover needs three replicas.
fn ack_survives(durability: Durability, replicas: u32) -> &'static str {
    match (replicas >= 3, durability.replication, durability.flush) {
        (true, ReplicationMode::Sync, FlushMode::Sync) => "failover and full power loss",
        (true, ReplicationMode::Sync, FlushMode::Async) => "failover, not full power loss",
        (true, ReplicationMode::Async, FlushMode::Sync) => "power loss without a failover",
        (true, ReplicationMode::Async, FlushMode::Async) => "a crash without a failover",
        (false, _, FlushMode::Sync) => "power loss, not a lost node",
        (false, _, FlushMode::Async) => "a crash, not power loss",
    }
}
