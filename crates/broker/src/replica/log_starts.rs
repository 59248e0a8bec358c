//! A cache of log start offsets. Every produce and fetch response carries one per partition.

use std::collections::BTreeMap;

use duolog_types::{Offset, TopicPartition};
use parking_lot::Mutex;

/// The log start offsets that were read from a replica's tables. Invalidate an offset after the tables have changed.
#[derive(Default)]
pub(crate) struct LogStarts(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    offsets: BTreeMap<TopicPartition, Offset>,
    /// A read that overlaps an invalidation may be stale, and is not cached.
    invalidations: u64,
}

impl LogStarts {
    /// Returns the cached offset, or else the result of `read`, which runs without the lock. `None` is not cached.
    pub(crate) fn get_or_read<E>(
        &self,
        partition: TopicPartition,
        read: impl FnOnce() -> Result<Option<Offset>, E>,
    ) -> Result<Option<Offset>, E> {
        let invalidations = {
            let cached = self.0.lock();
            if let Some(offset) = cached.offsets.get(&partition) {
                return Ok(Some(*offset));
            }
            cached.invalidations
        };
        let Some(offset) = read()? else { return Ok(None) };
        let mut cached = self.0.lock();
        if cached.invalidations == invalidations {
            cached.offsets.insert(partition, offset);
        }
        Ok(Some(offset))
    }

    pub(crate) fn invalidations(&self) -> u64 {
        self.0.lock().invalidations
    }

    pub(crate) fn invalidate(&self, partition: TopicPartition) {
        let mut cached = self.0.lock();
        cached.offsets.remove(&partition);
        cached.invalidations += 1;
    }

    pub(crate) fn invalidate_all(&self) {
        let mut cached = self.0.lock();
        cached.offsets.clear();
        cached.invalidations += 1;
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    /// The offset that the cache returns while the tables hold `stored`.
    fn get(cache: &LogStarts, stored: i64) -> Option<Offset> {
        cache.get_or_read(PARTITION, || Ok::<_, ()>(Some(Offset(stored)))).unwrap()
    }

    #[test]
    fn offset_is_cached_until_invalidated() {
        let cache = LogStarts::default();
        assert_eq!([get(&cache, 1), get(&cache, 2)], [Some(Offset(1)); 2]);
        cache.invalidate(PARTITION);
        assert_eq!(get(&cache, 3), Some(Offset(3)));
        cache.invalidate_all();
        assert_eq!(get(&cache, 4), Some(Offset(4)));
    }

    #[test]
    fn read_that_overlaps_an_invalidation_is_not_cached() {
        let cache = LogStarts::default();
        let overlapping = || {
            cache.invalidate(PARTITION);
            Ok::<_, ()>(Some(Offset(1)))
        };
        assert_eq!(cache.get_or_read(PARTITION, overlapping), Ok(Some(Offset(1))));
        assert_eq!(get(&cache, 2), Some(Offset(2)));
    }
}
