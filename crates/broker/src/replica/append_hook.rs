//! The append hook. It validates a leader's own entries on append, using only the log and the same rule as apply.
//! Acknowledgements at `appended` and `received` rely on the entries that it accepts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use duolog_raft::storage::apply_pacer::ApplyUrgency;
use duolog_raft::storage::log_store::AppendListener;
use duolog_record::entry::{EntryView, Slot, SlotKind};
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::run::{LogEnds, RunBarrier, Verdict};
use duolog_state::{EntryKind, StateError, TableReader, reader};
use duolog_types::{Durability, LogIndex, Offset, Term, TimestampMs, TopicPartition};

use crate::replica::leader_log::{ExposedBatch, LeaderLog, TailBatch, TailReference};
use crate::replica::sequencer::SequencerEvent;
use crate::replica::{Replica, Waiter};

/// The hook of one broker group.
pub(crate) struct AppendHook(pub(crate) Arc<Replica>);

/// The log ends for validation: the leader's if known, else the applied ones.
struct Ends<'a> {
    log: &'a LeaderLog<Waiter>,
    tables: Arc<dyn TableReader>,
}

impl LogEnds for Ends<'_> {
    fn log_end(&mut self, partition: TopicPartition) -> Result<Option<Offset>, StateError> {
        if self.log.is_deleted(partition.topic) {
            return Ok(None);
        }
        match self.log.ends(partition) {
            Some((_, end)) => Ok(Some(end)),
            None => reader::log_end(&*self.tables, partition),
        }
    }

    fn advance(&mut self, _: TopicPartition, _: Offset) {
        // `LeaderLog::appended` moves them.
    }
}

impl AppendListener for AppendHook {
    fn entry_appended(&self, term: Term, index: LogIndex, kind: EntryKind, body: &Bytes) -> ApplyUrgency {
        match kind {
            EntryKind::RunBarrier => {
                // A corrupt barrier opens no run; apply stops the replica.
                if let Ok(barrier) = RunBarrier::decode(body) {
                    self.0.validator().lock().barrier(term, barrier);
                }
            }
            EntryKind::Batches => return self.batches(term, index, body),
            EntryKind::Command => self.command(term, index, body),
            EntryKind::Blank | EntryKind::Membership => {}
        }
        ApplyUrgency::Prompt
    }

    fn truncated_after(&self, _: Option<LogIndex>) {
        // Only a follower's log is truncated, and its validator restarts at the next barrier.
    }

    /// Checks every batch: an entry that is flushed at once for one batch may hold another that is acknowledged
    /// earlier.
    fn is_acked_unflushed(&self, kind: EntryKind, body: &Bytes) -> bool {
        kind == EntryKind::Batches && !EntryView::has_only(body, Durability::SYNC_SYNC)
    }
}

impl AppendHook {
    fn batches(&self, term: Term, index: LogIndex, body: &Bytes) -> ApplyUrgency {
        let mut leader = self.0.leader().lock();
        let Some(log) = leader.as_mut().filter(|log| log.term() == term) else { return ApplyUrgency::Prompt };
        let Ok(view) = EntryView::parse(body.clone()) else { return ApplyUrgency::Prompt };
        let header = view.header();
        let slots: Vec<Slot> = view.slots().collect();
        let mut validator = self.0.validator().lock();
        let verdict = validator.batches(
            term,
            header,
            slots.iter().copied(),
            &mut Ends { log, tables: self.0.unchecked_tables() },
        );
        drop(validator);
        let event = match verdict {
            Ok(Verdict::Accepted { skipped_slots }) => {
                let now_ms = self.0.now_ms();
                let arrival = view.arrival();
                let accepted = || {
                    let slots = slots.iter().zip(0_u32..);
                    slots.filter(|(_, number)| skipped_slots.binary_search(number).is_err()).map(|(slot, _)| slot)
                };
                accepted().for_each(|slot| log.transactions.appended(index, slot));
                log.deferred(
                    index,
                    accepted().filter_map(|slot| Some((slot.partition, deferred_exposure(index, slot, now_ms)?))),
                );
                log.appended(
                    index,
                    accepted().filter_map(|slot| Some((slot.partition, tail_batch(index, slot, arrival, now_ms)?))),
                );
                SequencerEvent::Appended(header, index)
            }
            Ok(Verdict::Rejected(reason)) => {
                tracing::warn!(broker_group = %self.0.id(), log_index = %index, %reason, "skipped an unacknowledged log entry");
                SequencerEvent::Skipped(header)
            }
            Err(error) => {
                tracing::error!(broker_group = %self.0.id(), log_index = %index, %error, "failed to validate a log entry");
                SequencerEvent::Skipped(header)
            }
        };
        drop(leader);
        // The send fails only when the node stops.
        let _ = self.0.sequencer_events.send(event);
        // The leader's tail has neither light queues, nor deferred messages, nor the outcomes of transactions.
        let is_plain = |slot: &Slot| slot.kind == SlotKind::Batch && !slot.has_light_queues();
        if slots.iter().all(is_plain) { ApplyUrgency::Relaxed } else { ApplyUrgency::Prompt }
    }

    /// Batches that follow a topic's deletion in the log are skipped. Those that follow a stricter config obey it.
    fn command(&self, term: Term, index: LogIndex, body: &Bytes) {
        let mut leader = self.0.leader().lock();
        let Some(log) = leader.as_mut().filter(|log| log.term() == term) else { return };
        let commands = match Command::decode(body) {
            Ok(Command::Partitions(command)) => vec![command],
            Ok(Command::PartitionsBatch(commands)) => commands,
            _ => return,
        };
        let mut modes = BTreeMap::new();
        for command in commands {
            match command {
                PartitionCommand::DeleteTopic { topic_id, .. } => log.delete_topic(topic_id),
                PartitionCommand::UpsertTopic { topic_id, config, .. } => {
                    _ = modes.insert(topic_id, config.weakest_durability())
                }
                _ => {}
            }
        }
        if !modes.is_empty() {
            // The send fails only when the node stops.
            let _ = self.0.sequencer_events.send(SequencerEvent::Configured(term, index, modes));
        }
    }
}

fn deferred_exposure(index: LogIndex, slot: &Slot, appended_ms: u64) -> Option<ExposedBatch> {
    let is_deferred = matches!(slot.kind, SlotKind::Deferred(_));
    let records = slot.record_count;
    let bytes = slot.end - slot.start;
    is_deferred.then_some(ExposedBatch { index, records, bytes, durability: slot.durability, appended_ms })
}

/// The batch that the slot adds to its partition; `None` for a deferred batch or a close.
fn tail_batch(index: LogIndex, slot: &Slot, arrival: TimestampMs, now_ms: u64) -> Option<TailBatch> {
    let (reference, start, end) = match slot.kind {
        SlotKind::Batch | SlotKind::Marker(_) => (None, slot.start, slot.end),
        SlotKind::Reference(payload) => {
            let reference = TailReference { index: payload.address.index, at: slot.max_timestamp };
            (Some(reference), payload.start, payload.start + payload.size_bytes)
        }
        SlotKind::Deferred(_) | SlotKind::Close(_) => return None,
    };
    Some(TailBatch {
        base_offset: slot.base_offset,
        end_offset: slot.end_offset(),
        index,
        reference,
        start,
        end,
        durability: slot.durability,
        arrival,
        appended_ms: now_ms,
    })
}
