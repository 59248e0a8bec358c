//! The abort of hanging transactions: those that are open at a participant, and that no coordinator will end.
//!
//! A transaction hangs only if a broker group has lost entries, in a rebuild or in the restore of an incomplete backup. Both begin a
//! new term. So a leader checks only the transactions that are open when its own term or that of a coordinator changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::clock::until_tick;
use duolog_state::rows::Participant;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{
    BrokerGroupId, ProducerEpoch, ProducerId, ProducerIdentity, Term, TransactionMarker, TransactionNumber,
    TransactionOutcome,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::calls::CALL_TIMEOUT;
use super::{TransactionService, markers};
use crate::error::{BrokerError, ItemResult};
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Open transactions, each with the marker that aborts it. That marker has no effect once the participant has another one.
type OpenTransactions = BTreeSet<(Participant, TransactionMarker)>;

/// Runs until the term ends.
pub(crate) async fn run(service: Arc<TransactionService>, term: Arc<LeaderTerm>) {
    let mut checked_terms = Vec::new();
    // `None` stands for all open transactions.
    let mut suspects: Option<OpenTransactions> = None;
    loop {
        let coordinators = service.metadata.coordinating_groups();
        let terms = coordinators.iter().map(|group| service.replicas.cluster.leader_of(*group).0);
        let terms: Vec<Term> = terms.collect();
        if terms != checked_terms {
            (checked_terms, suspects) = (terms, None);
        }
        if suspects.as_ref().is_none_or(|suspects| !suspects.is_empty()) {
            match check(&service, &term.replica, suspects.as_ref()).await {
                Ok(open) => suspects = Some(open),
                Err(error) => tracing::debug!(%error, "failed to check for hanging transactions; retrying"),
            }
        }
        sleep(until_tick(CHECK_INTERVAL)).await;
    }
}

/// Aborts the suspects that hang, and returns those that were still open. A rebuilt coordinator may yet drop any of them.
pub(super) async fn check(
    service: &TransactionService,
    replica: &Replica,
    suspects: Option<&OpenTransactions>,
) -> ItemResult<OpenTransactions> {
    let coordinators = service.metadata.coordinating_groups();
    if coordinators.is_empty() {
        return Err(BrokerError::CoordinatorLoading);
    }
    let read = || async { disk_read::cold(|| open_transactions(&*replica.tables())).await.map_err(BrokerError::from) };
    let mut open = read().await?;
    open.retain(|transaction| suspects.is_none_or(|suspects| suspects.contains(transaction)));
    let mut hanging = open.clone();
    // A coordinator stores a participant before it is written to, and keeps it until it has applied the marker.
    for group in coordinators {
        if hanging.is_empty() {
            break;
        }
        let known =
            ask(&service.replicas, group, ListParticipants(replica.id()), Instant::now() + CALL_TIMEOUT).await?;
        hanging.retain(|(participant, marker)| !known.contains(&(marker.producer.id, participant.clone())));
    }
    if hanging.is_empty() {
        return Ok(open);
    }
    // A deposed leader may lack the markers of the transactions that have ended.
    let term = replica.coordinator_term().await?;
    for (participant, marker) in &hanging & &read().await? {
        tracing::warn!(producer_id = marker.producer.id.0, "aborting a transaction that has no coordinator");
        let abort = markers::send(service, marker, term.number.leader_epoch(), [(replica.id(), participant)].into());
        timeout(CALL_TIMEOUT, abort).await.map_err(|_| replica.not_leader())?;
    }
    Ok(open)
}

fn open_transactions(tables: &dyn TableReader) -> Result<OpenTransactions, StateError> {
    let abort = |id, epoch, ended: TransactionNumber| TransactionMarker {
        producer: ProducerIdentity { id, epoch },
        number: TransactionNumber(ended.0 + 1),
        outcome: TransactionOutcome::Abort,
    };
    let mut open = OpenTransactions::new();
    for (partition, transactions) in reader::all_open_transactions(tables)? {
        for id in transactions.0.iter().map(|transaction| transaction.producer_id) {
            if let Some(row) = reader::producer(tables, partition, id)?.filter(|row| row.transaction_start.is_some()) {
                let ended = row.last_marker.map(|marker| marker.number).unwrap_or_default();
                open.insert((Participant::Partition(partition), abort(id, row.epoch, ended)));
            }
        }
    }
    for (id, row) in reader::offset_producers(tables)? {
        let marker = abort(id, ProducerEpoch(0), row.ended);
        open.extend(row.pending.into_iter().map(|(group, _)| (Participant::Offsets(group), marker)));
    }
    Ok(open)
}

/// Returns the participants that a coordinator's transactions may have in a broker group. That includes those of all lower
/// groups, because a partition may have been added before a split moved it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListParticipants(BrokerGroupId);

impl LeaderQuery for ListParticipants {
    const NAME: &'static str = "transactions.list_participants";
    type Response = BTreeSet<(ProducerId, Participant)>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let mut participants = BTreeSet::new();
        for (_, row) in super::admin::rows(&leader.replica).await? {
            let id = row.marker().map_or(row.producer, |marker| marker.producer).id;
            let hosted = row.participants.into_iter().filter(|(group, _)| *group <= self.0);
            participants.extend(hosted.map(|(_, participant)| (id, participant)));
        }
        Ok(participants)
    }
}
