//! What only feature levels 1 and 2 apply. Rules that later levels have added are marked with `is_legacy` where they stand.

use duolog_types::{FeatureLevel, TimestampMs};

use super::context::Context;
use crate::command::Response;
use crate::legacy::{PAUSE_KEY, PauseCommand, PauseRow, PauseState};
use crate::run::EntryValidator;
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys, reader};

/// Lets a broker group begin as the build that wrote an entry of `level` would have begun it.
///
/// Such a build starts at level 1 or at level 5, and stores neither. So a group that has nothing but its membership takes the
/// beginning of its next command or barrier. A replica that replays the log from index 0 then has the rows of all others.
pub(super) fn choose_beginning(
    context: &mut Context<'_>,
    validator: &EntryValidator,
    level: FeatureLevel,
) -> Result<(), StateError> {
    if validator.open().is_some() {
        return Ok(());
    }
    for table in TableId::ALL {
        let is_position = |key: &[u8]| table == TableId::Meta && [keys::APPLIED, keys::MEMBERSHIP].contains(&key);
        if !context.tables.scan(table, b"", None, 3)?.iter().all(|(key, _)| is_position(key)) {
            return Ok(());
        }
    }
    context.level = if level.is_legacy() { FeatureLevel::ONE } else { FeatureLevel::FIRST };
    if let Some(row) = reader::membership(&context.tables)? {
        context.put(TableId::Meta, keys::MEMBERSHIP.to_vec(), &row);
    }
    Ok(())
}

pub(super) fn apply_pause(context: &mut Context<'_>, command: &PauseCommand) -> Result<Response, StateError> {
    match (command, pause(context)?) {
        (&PauseCommand::Pause(until), Some(pause)) if pause.until == until => {}
        (&PauseCommand::Pause(until), _) => put_pause(context, until, PauseState::InForce),
        (&PauseCommand::Resume(until), Some(pause)) if pause.until == until && pause.state != PauseState::Expired => {
            put_pause(context, until, PauseState::Resumed);
        }
        (PauseCommand::Resume(_), _) => return Ok(Response::Unchanged),
    }
    Ok(Response::Ok)
}

/// Whether a pause rejects an update of a transactional id. The first update after its time ends it.
pub(super) fn is_paused(context: &mut Context<'_>, now: TimestampMs) -> Result<bool, StateError> {
    let Some(PauseRow { until, state: PauseState::InForce }) = pause(context)? else { return Ok(false) };
    if now >= until {
        put_pause(context, until, PauseState::Expired);
    }
    Ok(now < until)
}

pub(super) fn delete_pause(context: &mut Context<'_>) {
    context.tables.delete(TableId::Transactions, PAUSE_KEY.to_vec());
}

fn pause(context: &Context<'_>) -> Result<Option<PauseRow>, StateError> {
    reader::get(&context.tables, TableId::Transactions, PAUSE_KEY)
}

fn put_pause(context: &mut Context<'_>, until: TimestampMs, state: PauseState) {
    context.put(TableId::Transactions, PAUSE_KEY.to_vec(), &PauseRow { until, state });
}
