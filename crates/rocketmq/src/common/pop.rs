//! Limits of pop consumption.

/// Maximum invisible duration: twelve hours, as in RocketMQ.
pub(crate) const INVISIBLE_MS_MAX: u64 = 12 * 3_600 * 1_000;

/// Maximum length of an attempt id, which the leader caches. Clients send UUIDs.
pub(crate) const ATTEMPT_ID_BYTES_MAX: usize = 128;
