//! Reads of the splits that a data group has applied. [`super::applied`] describes the errors.

use duolog_types::{BrokerGroupId, TopicPartition};

use super::get;
use crate::rows::{MovedRow, SplitRow};
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys};

/// The child to which a split has moved a partition. That child may have split since.
pub fn moved_to(tables: &dyn TableReader, tp: TopicPartition) -> Result<Option<BrokerGroupId>, StateError> {
    Ok(get::<MovedRow>(tables, TableId::Topics, &keys::moved(tp))?.map(|row| row.0))
}

/// The last split of which the broker group is the parent.
pub fn last_split(tables: &dyn TableReader) -> Result<Option<SplitRow>, StateError> {
    get(tables, TableId::Meta, keys::LAST_SPLIT)
}
