//! The headers of check-back in a produced record.

use bytes::Bytes;
use duolog_checksum::crc32c_append;
use duolog_record::Record;
use duolog_record::check_back::{
    COMMIT_HEADER, ID_BYTES_MAX, ID_HEADER, IdHash, PREPARE_HEADER, STEP_HEADERS, Step, Verdict,
};
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_types::{TimestampMs, TopicConfig};
use ring::digest::{SHA256, digest};

use crate::message::DELIVER_AT_HEADER;

/// How long a decided id is remembered. It is far longer than producers retry by default.
const DECIDED_KEPT_MS: i64 = 3_600_000;

/// Returns the deferral of a prepare or a verdict, and changes the record into the one to store.
///
/// # Errors
/// What is wrong with its headers.
pub(super) fn take(record: &mut Record, config: &TopicConfig, now: TimestampMs) -> Result<Option<Deferred>, String> {
    let mut found = record.headers.extract_if(.., |header| STEP_HEADERS.iter().any(|name| header.key == *name));
    let Some(mut header) = found.next() else { return Ok(None) };
    if found.count() > 0 {
        return Err(format!("it has more than one of the headers {}: send separate records", STEP_HEADERS.join(", ")));
    }
    let name = String::from_utf8_lossy(&header.key);
    if record.headers.iter().any(|other| other.key == DELIVER_AT_HEADER) {
        return Err(format!("a record with the header {name} cannot be delayed: remove {DELIVER_AT_HEADER}"));
    }
    let id = hash(header.value.as_deref().unwrap_or_default()).ok_or_else(|| {
        format!("header {name}: expected an id of 1 to {ID_BYTES_MAX} bytes in UTF-8, without control characters")
    })?;
    if header.key != PREPARE_HEADER {
        (record.key, record.value, record.headers) = (None, None, Vec::new());
        let verdict = if header.key == COMMIT_HEADER { Verdict::Commit } else { Verdict::Rollback };
        return Ok(Some(of_verdict(id, verdict, now)));
    }
    // A forwarded record still has the id of its origin.
    record.headers.retain(|other| other.key != ID_HEADER);
    header.key = Bytes::from_static(ID_HEADER.as_bytes());
    record.headers.push(header);
    let reason = DeferredReason::CheckBack(id, Step::Prepare { checksum: checksum(record) });
    Ok(Some(Deferred { reason, time: TimestampMs(now.0.saturating_add(config.check_interval_ms(0))) }))
}

/// The deferral of a verdict that arrives at `now`.
pub(crate) fn of_verdict(id: IdHash, verdict: Verdict, now: TimestampMs) -> Deferred {
    let time = TimestampMs(now.0.saturating_add(DECIDED_KEPT_MS));
    Deferred { reason: DeferredReason::CheckBack(id, Step::Decide(verdict)), time }
}

/// `None` if the id is malformed.
fn hash(id: &[u8]) -> Option<IdHash> {
    if !(1..=ID_BYTES_MAX).contains(&id.len()) || std::str::from_utf8(id).ok()?.contains(char::is_control) {
        return None;
    }
    Some(IdHash(*digest(&SHA256, id).as_ref().first_chunk().expect("SHA-256 has 32 bytes")))
}

/// It omits the timestamp and the headers, because a client gives a resent record a new time and a new trace context.
fn checksum(record: &Record) -> u32 {
    [&record.key, &record.value].into_iter().fold(0, |crc, field| {
        let length = field.as_ref().map_or(u64::MAX, |bytes| bytes.len() as u64);
        crc32c_append(crc32c_append(crc, &length.to_be_bytes()), field.as_deref().unwrap_or_default())
    })
}
