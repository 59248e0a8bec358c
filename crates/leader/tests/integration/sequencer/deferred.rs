//! Deferred messages take no offset, and each ends exactly once across leader changes.

use std::collections::BTreeMap;

use duolog_leader::sequencer::{DeferredEnd, ItemOutcome, ProduceError, WaiterId};
use duolog_record::entry::{Address, DeferredReason, EntryView, SlotKind};
use duolog_state::reader;
use duolog_state::rows::DeferredState;
use duolog_types::Term;
use proptest::prelude::*;

use super::cluster::*;

pub const ENDS: [DeferredEnd; 4] =
    [DeferredEnd::Commit, DeferredEnd::RollBack, DeferredEnd::Deliver, DeferredEnd::Recall];

const OTHERWISE: Option<ProduceError> = Some(ProduceError::ConflictingEnd);

/// A half message of partition 0 that is applied.
fn half(cluster: &mut Cluster) -> (Address, Term) {
    let waiter = cluster.hide(0, DeferredReason::Half);
    cluster.run_until_idle();
    cluster.handle(waiter).expect("it is stored")
}

fn state(cluster: &Cluster, (address, _): (Address, Term)) -> Option<DeferredState> {
    reader::deferred(cluster.machine.tables(), tp(0), address).unwrap().map(|row| row.state)
}

#[test]
fn only_reference_assigns_offset_to_deferred_batch() {
    let mut cluster = Cluster::leading();
    let before = cluster.submit(0, None, 1, SYNC);
    let deferred = cluster.hide(0, DeferredReason::Half);
    let after = cluster.submit(0, None, 1, SYNC);
    cluster.propose();
    assert_eq!(cluster.proposals.len(), 1, "one entry");
    cluster.run_until_idle();
    let handle = cluster.handle(deferred).expect("it is stored");
    assert_eq!(handle.0.slot, 1);
    let commit = cluster.end(0, handle, DeferredEnd::Commit);
    let behind = cluster.submit(0, None, 1, SYNC);
    cluster.run_until_idle();
    let offsets = [before, after, commit, behind].map(|waiter| cluster.base_offset(waiter));
    assert_eq!(offsets, [0, 1, 2, 3].map(Some));
    assert_eq!(cluster.references(0), [(2, handle.0)]);
}

#[test]
fn repeated_end_is_idempotent_and_conflicting_end_is_rejected() {
    let mut cluster = Cluster::leading();
    let handle = half(&mut cluster);
    let first = cluster.end(0, handle, DeferredEnd::Commit);
    let in_the_same_entry = cluster.end(0, handle, DeferredEnd::Commit);
    let against = cluster.end(0, handle, DeferredEnd::RollBack);
    cluster.propose();
    let in_flight = cluster.end(0, handle, DeferredEnd::Commit);
    cluster.propose();
    cluster.run_until_idle();
    for waiter in [in_the_same_entry, in_flight] {
        assert_eq!(cluster.outcomes[&waiter], cluster.outcomes[&first]);
    }
    assert_eq!(cluster.rejection(against), Some(ProduceError::Unknown), "the commit may still be lost");
    let applied = ENDS.map(|end| cluster.end(0, handle, end));
    cluster.run_until_idle();
    assert!(matches!(cluster.outcomes[&applied[0]], ItemOutcome::Done(produced) if produced.base_offset.0 == 0));
    let rejections = applied.map(|waiter| cluster.rejection(waiter));
    assert_eq!(rejections, [None, OTHERWISE, OTHERWISE, OTHERWISE]);
    assert_eq!(cluster.references(0).len(), 1);
}

#[test]
fn rollback_is_final() {
    let mut cluster = Cluster::leading();
    let handle = half(&mut cluster);
    let rolled_back = cluster.end(0, handle, DeferredEnd::RollBack);
    cluster.run_until_idle();
    assert!(cluster.rejection(rolled_back).is_none());
    assert!(matches!(state(&cluster, handle), Some(DeferredState::RolledBack { .. })));
    let (again, commit) = (cluster.end(0, handle, DeferredEnd::RollBack), cluster.end(0, handle, DeferredEnd::Commit));
    cluster.run_until_idle();
    assert!(matches!(cluster.outcomes[&again], ItemOutcome::Done(_)));
    assert_eq!(cluster.rejection(commit), OTHERWISE);
    assert_eq!(cluster.references(0), []);
}

#[test]
fn new_leader_resumes_from_stored_state() {
    for kept in [0, 1] {
        let mut cluster = Cluster::leading();
        let handle = half(&mut cluster);
        cluster.end(0, handle, DeferredEnd::Commit);
        cluster.propose();
        cluster.deliver(true);
        cluster.fail_over(kept);
        let commit = cluster.end(0, handle, DeferredEnd::Commit);
        cluster.run_until_idle();
        assert_eq!(cluster.base_offset(commit), Some(0), "kept: {kept}");
        assert_eq!(matches!(cluster.outcomes[&commit], ItemOutcome::Done(_)), kept == 1);
        assert_eq!(cluster.references(0), [(0, handle.0)]);
    }
}

#[test]
fn handle_of_lost_entry_does_not_resolve_its_replacement() {
    let mut cluster = Cluster::leading();
    cluster.submit(0, None, 1, SYNC);
    cluster.propose();
    let lost = cluster.hide(0, DeferredReason::Half);
    cluster.propose();
    cluster.deliver(true);
    cluster.deliver(true);
    let lost = cluster.handle(lost).expect("it was appended");
    // Both are lost; the new run's barrier replaces the first one.
    cluster.fail_over(0);
    cluster.run_until_idle();
    let other = half(&mut cluster);
    assert_eq!(lost.0, other.0);
    let commit = cluster.end(0, lost, DeferredEnd::Commit);
    cluster.run_until_idle();
    assert_eq!(cluster.rejection(commit), Some(ProduceError::NoSuchDeferred));
    assert!(matches!(state(&cluster, other), Some(DeferredState::Half { .. })));
}

/// The messages that a random schedule has deferred and ended.
#[derive(Default)]
pub struct DeferredBatches {
    deferred: Vec<(u32, WaiterId)>,
    ends: Vec<(WaiterId, Address, Term, DeferredEnd)>,
}

impl DeferredBatches {
    pub fn hide(&mut self, cluster: &mut Cluster, partition: u32, reason: DeferredReason) {
        let waiter = cluster.hide(partition, reason);
        self.deferred.push((partition, waiter));
    }

    /// Like the driver, ends only messages at or below the applied index.
    pub fn end(&mut self, cluster: &mut Cluster, which: prop::sample::Index, end: DeferredEnd) {
        let applied = cluster.machine.applied().map(|applied| applied.index);
        let known = self.deferred.iter().filter_map(|(partition, waiter)| Some((*partition, cluster.handle(*waiter)?)));
        let known: Vec<_> = known.filter(|(_, (address, _))| Some(address.index) <= applied).collect();
        if known.is_empty() {
            return;
        }
        let (partition, handle) = known[which.index(known.len())];
        let waiter = cluster.end(partition, handle, end);
        self.ends.push((waiter, handle.0, handle.1, end));
    }

    pub fn check(&self, cluster: &Cluster) {
        for (_, waiter) in &self.deferred {
            let Some((address, term)) = cluster.handle(*waiter) else { continue };
            let Some(entry) = cluster.log.get(address.index.0 as usize).filter(|entry| entry.term == term) else {
                continue;
            };
            let slot = EntryView::parse(entry.body.clone()).unwrap().slot(address.slot).unwrap();
            assert!(matches!(slot.kind, SlotKind::Deferred(_)), "{waiter:?} at {address:?}");
        }
        let mut visible = BTreeMap::new();
        for (offset, address) in (0..PARTITIONS).flat_map(|partition| cluster.references(partition)) {
            let before = visible.insert(address, offset);
            assert_eq!(before, None, "{address:?} became visible twice");
        }
        for (waiter, address, term, end) in &self.ends {
            let (offset, is_kept) = match &cluster.outcomes[waiter] {
                ItemOutcome::Done(produced) => (produced.base_offset.0, true),
                ItemOutcome::WaitFor { produced, .. } => (produced.base_offset.0, !cluster.has_failed(*waiter)),
                ItemOutcome::Rejected(_) => continue,
            };
            let is_of_this_entry = cluster.log.get(address.index.0 as usize).is_some_and(|entry| entry.term == *term);
            if is_kept && is_of_this_entry {
                let expected = end.makes_visible().then_some(offset);
                assert_eq!(visible.get(address).copied(), expected, "{waiter:?}: {end:?} of {address:?}");
            }
        }
    }
}
