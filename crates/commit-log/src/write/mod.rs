//! The write path: the writer and the flusher, on threads or step by step.

pub(crate) mod flusher;
pub(crate) mod options;
pub(crate) mod shared;
pub(crate) mod staged;
pub(crate) mod steps;
pub(crate) mod threads;
pub(crate) mod writer;
pub(crate) mod zeros;
