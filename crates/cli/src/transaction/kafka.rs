//! The output of Kafka transactions.

use super::report::KafkaTransaction;
use crate::output::{Table, or_dash};
use crate::time::format_ms;

/// One row per transaction.
pub(super) fn list(transactions: &[KafkaTransaction]) -> Table {
    let mut table = Table::new(&["TRANSACTIONAL ID", "STATE", "STARTED", ">PARTITIONS", ">GROUPS"]);
    for KafkaTransaction { id, state, started_ms, partitions, groups, .. } in transactions {
        let started = or_dash(started_ms.map(format_ms));
        table.row(vec![id.clone(), state.clone(), started, partitions.len().to_string(), groups.len().to_string()]);
    }
    table
}

/// One row per field.
pub(super) fn details(transaction: &KafkaTransaction) -> Table {
    let mut table = Table::new(&["FIELD", "VALUE"]);
    let mut line = |what: &str, value: String| table.row(vec![what.to_owned(), value]);
    line("transactional id", transaction.id.clone());
    line("state", transaction.state.clone());
    line("producer", format!("id {}, epoch {}", transaction.producer_id, transaction.producer_epoch));
    line("timeout", format!("{} ms", transaction.timeout_ms));
    line("started", or_dash(transaction.started_ms.map(format_ms)));
    line("partitions", transaction.partitions.join(" "));
    line("groups", transaction.groups.join(" "));
    table
}
