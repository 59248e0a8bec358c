//! Applies the first command of a rebuilt broker group. Clients and other groups may know entries that this group has lost.

use duolog_types::{Term, TimestampMs};

use super::catalog_version::bump_version;
use super::context::Context;
use super::transactions;
use crate::command::{Response, TransactionCommand};
use crate::event::CatalogChange;
use crate::rows::{Counter, Rebuild, RebuildsRow};
use crate::tables::TableId;
use crate::{StateError, keys, reader};

/// More than the producer ids or the catalog versions that the lost entries can have used.
const SKIPPED: u64 = 1 << 32;

pub(super) fn apply(context: &mut Context<'_>, term: Term, at: TimestampMs) -> Result<Response, StateError> {
    let mut catalog_version = 0;
    if reader::cluster(&context.tables)?.is_some() {
        let (id, version) = (reader::next_producer_id(&context.tables)?, reader::catalog_version(&context.tables)?);
        context.put(TableId::Catalog, keys::NEXT_PRODUCER_ID.to_vec(), &Counter(id + SKIPPED));
        context.put(TableId::Catalog, keys::CATALOG_VERSION.to_vec(), &Counter(version + SKIPPED));
        catalog_version = bump_version(context, CatalogChange::Cluster)?;
    }
    let mut rebuilds = reader::rebuilds(&context.tables)?;
    rebuilds.push(Rebuild { term, at, catalog_version });
    context.put(TableId::Meta, keys::REBUILDS.to_vec(), &RebuildsRow(rebuilds));
    transactions::apply(context, TransactionCommand::Restore)
}
