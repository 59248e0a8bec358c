//! The size limit of messages in both protocols.

/// Maximum body size, as announced in client settings.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;
