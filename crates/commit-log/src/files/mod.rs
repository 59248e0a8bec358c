//! The files of a log: the record format, segments, sidecar indexes, archives and packs.

pub(crate) mod archive;
pub(crate) mod atomic_file;
pub(crate) mod format;
pub(crate) mod index_file;
pub(crate) mod pack;
pub(crate) mod scan;
pub(crate) mod segment;
