//! Applies seals, and records a gap where a term ends without one.
//!
//! Listing the partitions of a gap reads each of them, so it is no part of a fail-over. The gap is *pending* until the new leader
//! asks for the list, or until a command could change the partitions, their configs or their leader epochs.

use std::collections::BTreeMap;

use duolog_types::events::Event;
use duolog_types::loss::LossStatus;
use duolog_types::{Durability, LogIndex, Offset, Term, TimestampMs, TopicId, TopicPartition};

use super::context::Context;
use crate::command::{Command, LossCommand, Response};
use crate::rows::{
    Applied, Evidence, Gap, GapCause, GapTopic, PendingGapsRow, Replay, ReplaysRow, TopicRow, UnsealedRow,
};
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys, reader};

/// The gaps that a broker group keeps.
const GAPS_MAX: usize = 64;
/// Only a series of very short terms reaches this.
const PENDING_MAX: usize = 8;
/// The replays that a gap keeps for a topic.
const REPLAYS_MAX: usize = 16;

pub(super) fn apply(context: &mut Context<'_>, command: LossCommand) -> Result<Response, StateError> {
    match command {
        LossCommand::Unseal { leader, now } => {
            context.put(TableId::Meta, keys::UNSEALED.to_vec(), &UnsealedRow { leader, since: now });
            end_windows(context, now)?;
            if reader::pending_gaps(&context.tables)?.len() >= PENDING_MAX {
                measure(context)?;
            }
        }
        LossCommand::Seal => context.tables.delete(TableId::Meta, keys::UNSEALED.to_vec()),
        LossCommand::Measure(now) => {
            end_windows(context, now)?;
            measure(context)?;
        }
        LossCommand::PutEvidence(term, evidence) => return put_evidence(context, term, evidence),
        LossCommand::Dismiss(term) => {
            let Some(gap) = reader::gap(&context.tables, term)? else { return Ok(Response::Unchanged) };
            context.put(TableId::Meta, keys::gap(term), &Gap { is_dismissed: true, ..gap });
        }
        LossCommand::Clear => clear(context)?,
        LossCommand::PutReplay { term, topic, replay, may_repeat } => {
            return put_replay(context, term, topic, replay, may_repeat);
        }
    }
    Ok(Response::Ok)
}

/// Handles the first entry of a term. `last` is the entry before it.
pub(super) fn end_term(context: &mut Context<'_>, last: Applied) -> Result<(), StateError> {
    let Some(UnsealedRow { leader, since }) = reader::get(&context.tables, TableId::Meta, keys::UNSEALED)? else {
        return Ok(());
    };
    context.tables.delete(TableId::Meta, keys::UNSEALED.to_vec());
    add_pending(context, last, GapCause::FailOver(leader), since)
}

/// Keeps what a command would hide from the gaps. `last` is the entry before it.
pub(super) fn before_command(
    context: &mut Context<'_>,
    last: Option<Applied>,
    command: &Command,
) -> Result<(), StateError> {
    match command {
        Command::Partitions(_) | Command::Split(_) => measure(context),
        Command::PartitionsBatch(commands) if !commands.is_empty() => measure(context),
        // The catalog has no records.
        Command::Rebuild(now) if !context.level.is_legacy() && reader::cluster(&context.tables)?.is_none() => {
            // Without a survivor, the log is empty.
            let last = last.unwrap_or(Applied { term: Term(0), index: LogIndex(0) });
            add_pending(context, last, GapCause::Rebuild, TimestampMs(0))?;
            end_windows(context, *now)
        }
        _ => Ok(()),
    }
}

pub(super) fn clear(context: &mut Context<'_>) -> Result<(), StateError> {
    context.tables.delete(TableId::Meta, keys::PENDING_GAPS.to_vec());
    context.delete_rows(TableId::Meta, keys::gap_replays(Term(0)), keys::gap_replays(Term(u64::MAX)))?;
    context.delete_rows(TableId::Meta, keys::gap(Term(0)), keys::gap(Term(u64::MAX)))
}

/// Adds the gap of mirrors that were just fenced. Their ends follow with [`measure_promotions`].
pub(super) fn add_promotion(
    context: &mut Context<'_>,
    link: String,
    topics: BTreeMap<TopicId, GapTopic>,
    from: TimestampMs,
    now: TimestampMs,
) -> Result<(), StateError> {
    let term = Term(reader::gaps(&context.tables)?.last().map_or(1, |last| last.term.0 + 1));
    make_room(context)?;
    context.record(Event::PromotedWithLoss { term, link, topics: topics.len() });
    let gap = Gap {
        term,
        last_index: LogIndex(0),
        cause: GapCause::Promotion,
        membership: Vec::new(),
        from,
        until: Some(now),
        topics,
        evidence: Evidence::default(),
        is_dismissed: false,
    };
    context.put(TableId::Meta, keys::gap(term), &gap);
    Ok(())
}

pub(super) fn measure_promotions(context: &mut Context<'_>, ends: &[(TopicId, Vec<Offset>)]) -> Result<(), StateError> {
    for mut gap in reader::gaps(&context.tables)? {
        let mut is_changed = false;
        for (id, ends) in ends {
            if let Some(topic) = gap.topics.get_mut(id) {
                topic.ends = (0..).zip(ends.iter().copied()).collect();
                is_changed = true;
            }
        }
        if is_changed {
            context.put(TableId::Meta, keys::gap(gap.term), &gap);
        }
    }
    Ok(())
}

fn put_replay(
    context: &mut Context<'_>,
    term: Term,
    topic: TopicId,
    replay: Replay,
    may_repeat: bool,
) -> Result<Response, StateError> {
    if reader::gap(&context.tables, term)?.is_none() {
        return Ok(Response::Invalid("the loss report no longer exists".to_owned()));
    }
    let mut replays = reader::replays(&context.tables, term, topic)?;
    if let Some(own) = replays.iter_mut().find(|known| known.producer == replay.producer) {
        *own = replay;
    } else if replay.is_original && !may_repeat && replays.iter().any(|known| known.is_original) {
        return Ok(Response::Unchanged);
    } else {
        if replays.len() == REPLAYS_MAX {
            replays.remove(replays.iter().position(|known| !known.is_original).unwrap_or(0));
        }
        replays.push(replay);
    }
    context.put(TableId::Meta, keys::replays(term, topic), &ReplaysRow(replays));
    Ok(Response::Ok)
}

/// A rebuild replaces the gap that its own entry has just caused.
fn add_pending(context: &mut Context<'_>, last: Applied, cause: GapCause, from: TimestampMs) -> Result<(), StateError> {
    let mut pending = reader::pending_gaps(&context.tables)?;
    let from = pending.pop_if(|gap| gap.term == last.term).map_or(from, |replaced| replaced.from);
    pending.push(Gap {
        term: last.term,
        last_index: last.index,
        cause,
        membership: reader::membership(&context.tables)?.map(|row| row.body).unwrap_or_default(),
        from,
        until: None,
        topics: Default::default(),
        evidence: Evidence::default(),
        is_dismissed: false,
    });
    context.put(TableId::Meta, keys::PENDING_GAPS.to_vec(), &PendingGapsRow(pending));
    Ok(())
}

fn end_windows(context: &mut Context<'_>, now: TimestampMs) -> Result<(), StateError> {
    let mut pending = reader::pending_gaps(&context.tables)?;
    if !pending.is_empty() {
        pending.iter_mut().for_each(|gap| gap.until = gap.until.or(Some(now)));
        context.put(TableId::Meta, keys::PENDING_GAPS.to_vec(), &PendingGapsRow(pending));
    }
    Ok(())
}

/// Stores the pending gaps with their partitions. A fail-over without asynchronous topics leaves no gap.
fn measure(context: &mut Context<'_>) -> Result<(), StateError> {
    for mut gap in reader::pending_gaps(&context.tables)? {
        context.tables.delete(TableId::Meta, keys::PENDING_GAPS.to_vec());
        list_partitions(&context.tables, &mut gap)?;
        if gap.is_open() {
            make_room(context)?;
            context.put(TableId::Meta, keys::gap(gap.term), &gap);
            context.record(Event::LossReported { term: gap.term, status: LossStatus::Possible });
        }
    }
    Ok(())
}

fn list_partitions(tables: &dyn TableReader, gap: &mut Gap) -> Result<(), StateError> {
    for (topic, row) in reader::hosted_topics(tables)? {
        let TopicRow::Live { partitions, config, .. } = row else { continue };
        let durability = config.weakest_durability();
        if durability == Durability::SYNC_SYNC && gap.cause != GapCause::Rebuild {
            continue;
        }
        let mut listed = GapTopic { durability, ends: Default::default() };
        for partition in partitions {
            let tp = TopicPartition { topic, partition };
            let end = match reader::first_above(tables, tp, gap.term)? {
                Some(end) => end,
                None => reader::log_end(tables, tp)?.unwrap_or_default(),
            };
            listed.ends.insert(partition, end);
            // A lost entry was appended after every surviving one had arrived.
            if let Some(last) = reader::batch_before(tables, tp, &keys::batch(tp, end))? {
                gap.from = gap.from.max(last.row.arrival);
            }
        }
        gap.topics.insert(topic, listed);
    }
    Ok(())
}

fn put_evidence(context: &mut Context<'_>, term: Term, evidence: Evidence) -> Result<Response, StateError> {
    let gap = reader::gap(&context.tables, term)?.filter(|gap| matches!(gap.cause, GapCause::FailOver(_)));
    let Some(mut gap) = gap else { return Ok(Response::Unchanged) };
    let before = gap.status();
    gap.evidence = evidence;
    let status = gap.status();
    if status != before {
        context.record(Event::LossReported { term, status });
        // The operator has not seen these records yet.
        gap.is_dismissed &= status != LossStatus::Discarded;
    }
    if status == LossStatus::None {
        gap.topics.clear();
        gap.evidence.saved.clear();
    }
    context.put(TableId::Meta, keys::gap(term), &gap);
    Ok(Response::Ok)
}

/// At the limit, deletes the oldest gap that is not open, or else merges the two oldest.
fn make_room(context: &mut Context<'_>) -> Result<(), StateError> {
    let mut gaps = reader::gaps(&context.tables)?;
    if gaps.len() < GAPS_MAX {
        return Ok(());
    }
    let removed = gaps.remove(gaps.iter().position(|gap| !gap.is_open()).unwrap_or(0));
    context.tables.delete(TableId::Meta, keys::gap(removed.term));
    context.delete_rows(TableId::Meta, keys::gap_replays(removed.term), keys::gap_replays(Term(removed.term.0 + 1)))?;
    if removed.is_open() {
        let merged = merge(removed, gaps.swap_remove(0));
        context.put(TableId::Meta, keys::gap(merged.term), &merged);
    }
    Ok(())
}

fn merge(older: Gap, mut newer: Gap) -> Gap {
    for (id, topic) in older.topics {
        newer.topics.entry(id).and_modify(|both| both.ends.extend(&topic.ends)).or_insert(topic);
    }
    let is_kept = |cause: &GapCause| matches!(cause, GapCause::Rebuild | GapCause::Promotion);
    let cause = [older.cause, newer.cause].into_iter().find(is_kept).unwrap_or(GapCause::Merged);
    Gap { cause, from: older.from, evidence: Evidence::default(), ..newer }
}
