//! The background tasks that clean, verify and repair a replica's log.

pub(crate) mod cleaner;
pub(crate) mod holes;
pub(crate) mod scrubber;
