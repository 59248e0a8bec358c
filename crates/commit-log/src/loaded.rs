//! The files that stay open with their indexes in memory.

use std::sync::{Arc, Weak};

use lru::LruCache;

/// This many files always stay loaded, so that a few readers do not evict each other's files.
pub(crate) const LOADED_FILES_MIN: usize = 4;

/// Each file and its size, by its address. The weak reference keeps that address from being reused.
pub(crate) struct LoadedFiles<T>(LruCache<usize, (Weak<T>, u64)>);

impl<T> Default for LoadedFiles<T> {
    fn default() -> Self {
        Self(LruCache::unbounded())
    }
}

impl<T> LoadedFiles<T> {
    /// Records a use of a file. Returns the least recently used files beyond the limits, which the caller must unload.
    pub(crate) fn touch(&mut self, file: &Arc<T>, size: u64, files_max: usize, size_max: u64) -> Vec<Arc<T>> {
        let mut evicted = Vec::new();
        let known = self.0.put(Arc::as_ptr(file).addr(), (Arc::downgrade(file), size));
        if known.is_some_and(|(_, known_size)| known_size == size) {
            return evicted;
        }
        self.0.retain(|_, (file, _)| file.strong_count() > 0);
        let mut total: u64 = self.0.iter().map(|(_, (_, size))| size).sum();
        while (self.0.len() > files_max || (self.0.len() > LOADED_FILES_MIN && total > size_max))
            && let Some((_, (oldest, size))) = self.0.pop_lru()
        {
            total -= size;
            evicted.extend(oldest.upgrade());
        }
        evicted
    }
}
