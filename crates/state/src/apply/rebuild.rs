//! Applies the commands of a recovery from a lost quorum.

use duolog_types::events::Event;
use duolog_types::{Term, TimestampMs};

use super::catalog_version::bump_version;
use super::context::Context;
use super::transactions;
use crate::command::{Response, TransactionCommand};
use crate::event::CatalogChange;
use crate::rows::{Counter, ExpiryRow, Rebuild, RebuildsRow, RecoveryRow};
use crate::tables::TableId;
use crate::{StateError, keys, reader};

/// More than the producer ids or the catalog versions that the lost entries can have used.
const SKIPPED: u64 = 1 << 32;

/// The first command of a rebuilt broker group. Clients and other groups may know entries that this group has lost.
pub(super) fn apply(context: &mut Context<'_>, term: Term, at: TimestampMs) -> Result<Response, StateError> {
    context.record(Event::Rebuilt);
    let mut catalog_version = 0;
    if reader::cluster(&context.tables)?.is_some() {
        let id = reader::next_producer_id(&context.tables)?;
        let version = reader::catalog_version(&context.tables)?;
        context.put(TableId::Catalog, keys::NEXT_PRODUCER_ID.to_vec(), &Counter(id + SKIPPED));
        context.put(TableId::Catalog, keys::CATALOG_VERSION.to_vec(), &Counter(version + SKIPPED));
        catalog_version = bump_version(context, CatalogChange::Cluster)?;
        if !context.level.is_legacy() {
            begin_recovery(context, term, Some(version))?;
        }
    }
    let mut rebuilds = reader::rebuilds(&context.tables)?;
    rebuilds.push(Rebuild { term, at, catalog_version });
    context.put(TableId::Meta, keys::REBUILDS.to_vec(), &RebuildsRow(rebuilds));
    if !context.level.is_legacy() {
        // They may belong to a transaction whose abort is lost. The marker of a later one must not commit them.
        for (_, producer) in reader::offset_producers(&context.tables)? {
            for (group, partition) in producer.pending {
                transactions::supersede_pending(context, &group, partition)?;
            }
        }
    }
    transactions::apply(context, TransactionCommand::Restore)
}

/// Begins a recovery, or extends one that is not released yet.
pub(super) fn begin_recovery(
    context: &mut Context<'_>,
    after_term: Term,
    kept_version: Option<u64>,
) -> Result<Response, StateError> {
    let earlier = reader::recovery(&context.tables)?;
    let row = RecoveryRow {
        after_term: earlier.map_or(after_term, |row| row.after_term),
        kept_version: earlier.and_then(|row| row.kept_version).or(kept_version),
        repaired_version: earlier.map_or(0, |row| row.repaired_version),
        is_complete: false,
    };
    context.put(TableId::Catalog, keys::RECOVERY.to_vec(), &row);
    context.put(TableId::Catalog, keys::EXPIRY.to_vec(), &ExpiryRow { is_paused: true });
    Ok(Response::Ok)
}

pub(super) fn complete_catalog_repair(context: &mut Context<'_>) -> Result<Response, StateError> {
    let Some(row) = reader::recovery(&context.tables)?.filter(|row| row.kept_version.is_some()) else {
        return Ok(Response::Unchanged);
    };
    // The new version makes each data group compare all its topics with the catalog.
    let repaired_version = bump_version(context, CatalogChange::Cluster)?;
    context.put(
        TableId::Catalog,
        keys::RECOVERY.to_vec(),
        &RecoveryRow { kept_version: None, repaired_version, ..row },
    );
    Ok(Response::Ok)
}

pub(super) fn complete_recovery(context: &mut Context<'_>) -> Result<Response, StateError> {
    let Some(row) = reader::recovery(&context.tables)? else { return Ok(Response::Unchanged) };
    context.put(TableId::Catalog, keys::RECOVERY.to_vec(), &RecoveryRow { is_complete: true, ..row });
    Ok(Response::Ok)
}
