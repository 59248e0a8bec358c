//! A wrapper that saves compile time.

use std::ops::Deref;

/// A value whose `Send` and `Sync` were proved once, by [`ThreadSafe::new`].
///
/// The compiler otherwise repeats that proof, through all of openraft's types, for each future that holds the value.
#[derive(Clone)]
pub struct ThreadSafe<T>(T);

impl<T: Send + Sync + 'static> ThreadSafe<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Self {
        Self(value)
    }
}

// SAFETY: the field is private, and the only constructor requires `T: Send`.
unsafe impl<T> Send for ThreadSafe<T> {}
// SAFETY: the field is private, and the only constructor requires `T: Sync`.
unsafe impl<T> Sync for ThreadSafe<T> {}

impl<T> Deref for ThreadSafe<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
