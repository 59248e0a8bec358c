//! The bytes of a batch: its header, the framing of its records, their varints, and the codecs.

pub(crate) mod compression;
pub(crate) mod framing;
pub(crate) mod header;
pub(crate) mod varint;
