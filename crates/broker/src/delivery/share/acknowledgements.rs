//! Validates the acknowledgements of one partition, and turns them into ranges.

use std::ops::Range;

use duolog_leader::pop::{AcknowledgeError, AcknowledgeType};
use duolog_types::{Offset, ShareConfig};

use crate::delivery::share::ShareError;
use crate::error::BrokerError;

/// Bounds the memory of a request in which every byte starts a range. It is far above the limit of record locks.
const RANGES_MAX: usize = 1 << 20;

/// Acknowledgements as a client sends them. The broker validates them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset.
    pub last_offset_inclusive: Offset,
    /// Values of [`AcknowledgeType`]: one for all offsets, or one per offset.
    pub types: Vec<i8>,
}

impl AcknowledgementBatch {
    /// The same acknowledgement for all offsets of a range.
    #[must_use]
    pub fn of(offsets: Range<Offset>, kind: AcknowledgeType) -> Self {
        Self { first_offset: offsets.start, last_offset_inclusive: offsets.end.plus(-1), types: vec![kind as i8] }
    }
}

pub(super) fn ranges(
    batches: &[AcknowledgementBatch],
    is_renewal: bool,
    config: &ShareConfig,
) -> Result<Vec<(Range<Offset>, AcknowledgeType)>, ShareError> {
    let mut ranges = Vec::new();
    let mut next = Offset(0);
    for AcknowledgementBatch { first_offset, last_offset_inclusive, types } in batches {
        if *first_offset < next || first_offset > last_offset_inclusive || last_offset_inclusive.0 == i64::MAX {
            return Err(invalid("acknowledged offsets must ascend from 0, and must not overlap"));
        }
        let count = last_offset_inclusive.0 - first_offset.0 + 1;
        if types.len() != 1 && types.len() as i64 != count {
            return Err(invalid("an acknowledgement needs one type for all offsets, or one per offset"));
        }
        next = *first_offset;
        for run in types.chunk_by(|a, b| a == b) {
            let kind = match AcknowledgeType::ALL.get(usize::from(run[0].cast_unsigned())) {
                None => return Err(invalid("the type of an acknowledgement must be from 0 to 4")),
                Some(AcknowledgeType::Renew) if !is_renewal => {
                    return Err(invalid("a request that renews locks must set IsRenewAck"));
                }
                Some(AcknowledgeType::Renew) if !config.allows_renewal => return Err(ShareError::InvalidRecordState),
                Some(kind) => *kind,
            };
            if ranges.len() == RANGES_MAX {
                return Err(invalid("the request has too many acknowledgements: send them in several requests"));
            }
            let end = next.plus(if types.len() == 1 { count } else { run.len() as i64 });
            ranges.push((next..end, kind));
            next = end;
        }
    }
    Ok(ranges)
}

pub(super) fn rejection(error: AcknowledgeError) -> ShareError {
    match error {
        AcknowledgeError::NotHeld => ShareError::InvalidRecordState,
        AcknowledgeError::NeverAcquired => invalid("an acknowledged offset is beyond the acquired records"),
    }
}

pub(super) fn invalid(message: &str) -> ShareError {
    BrokerError::InvalidRequest(message.to_owned()).into()
}
