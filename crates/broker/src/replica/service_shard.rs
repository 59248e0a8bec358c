//! A service's handle to one replica.

use std::any::Any;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use crate::replica::Replica;

/// A replica together with the state `T` that a service keeps in it; see [`Replica::state`].
pub(crate) struct ServiceShard<T> {
    pub(crate) replica: Arc<Replica>,
    state: PhantomData<fn() -> T>,
}

impl<T> ServiceShard<T> {
    pub(crate) fn of(replica: Arc<Replica>) -> Self {
        Self { replica, state: PhantomData }
    }
}

impl<T> Clone for ServiceShard<T> {
    fn clone(&self) -> Self {
        Self::of(self.replica.clone())
    }
}

impl<T: Any> Deref for ServiceShard<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.replica.state()
    }
}
