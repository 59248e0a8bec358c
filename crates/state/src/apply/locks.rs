//! Applies changes of queue locks.

use duolog_record::light::lock_host;

use super::context::Context;
use crate::command::{LockChange, Response};
use crate::rows::LockRow;
use crate::tables::TableId;
use crate::{StateError, keys};

/// Changes for deleted partitions are skipped.
pub(super) fn apply(context: &mut Context<'_>, changes: Vec<LockChange>) -> Result<Response, StateError> {
    for LockChange { partition, group, owner } in changes {
        if lock_host(partition).is_none() && context.caches.partition(&context.tables, partition)?.is_none() {
            continue;
        }
        let key = keys::queue_lock(partition, &group);
        match owner {
            Some(owner) => context.put(TableId::QueueLocks, key, &LockRow { owner }),
            None => context.tables.delete(TableId::QueueLocks, key),
        }
    }
    Ok(Response::Ok)
}
