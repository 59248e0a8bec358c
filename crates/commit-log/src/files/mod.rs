//! The files of a log: the record format, segments, sidecar indexes and archives.

pub(crate) mod archive;
pub(crate) mod atomic_file;
pub(crate) mod format;
pub(crate) mod index_file;
pub(crate) mod scan;
pub(crate) mod segment;
