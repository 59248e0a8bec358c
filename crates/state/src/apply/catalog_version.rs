//! The version of the catalog, by which nodes follow its changes.

use super::context::Context;
use crate::event::{CatalogChange, StateEvent};
use crate::rows::Counter;
use crate::tables::TableId;
use crate::{StateError, keys, reader};

pub(super) fn bump_version(context: &mut Context<'_>, change: CatalogChange) -> Result<u64, StateError> {
    let version = reader::catalog_version(&context.tables)? + 1;
    context.put(TableId::Catalog, keys::CATALOG_VERSION.to_vec(), &Counter(version));
    context.emit(StateEvent::CatalogChanged { version, change });
    Ok(version)
}
