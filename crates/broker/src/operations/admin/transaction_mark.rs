//! Why a `read_committed` consumer does not receive a record that an operator sees.

use duolog_record::BatchView;
use duolog_state::rows::{AbortedTransaction, OpenTransaction};
use serde::{Deserialize, Serialize};

use crate::partition::read::fetch::Fetched;

/// How a Kafka transaction holds a record back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionMark {
    /// Its transaction has not ended.
    Open,
    /// Its transaction was aborted.
    Aborted,
    /// It follows the first record of another transaction, which has not ended.
    BehindOpen,
}

impl TransactionMark {
    /// The mark of a batch of `fetched`.
    pub(super) fn of(batch: BatchView<'_>, fetched: &Fetched) -> Option<Self> {
        let (producer, offset) = (batch.producer_id(), batch.base_offset());
        let in_aborted = |aborted: &AbortedTransaction| {
            aborted.producer_id == producer && (aborted.first_offset..aborted.marker_offset).contains(&offset)
        };
        let in_open = |open: &OpenTransaction| open.producer_id == producer && open.first_offset <= offset;
        if batch.is_transactional() && fetched.aborted.iter().any(in_aborted) {
            Some(Self::Aborted)
        } else if batch.is_transactional() && fetched.open.iter().any(in_open) {
            Some(Self::Open)
        } else {
            (offset >= fetched.last_stable_offset).then_some(Self::BehindOpen)
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::BatchBuilder;
    use duolog_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};

    use super::TransactionMark::{Aborted, BehindOpen, Open};
    use super::*;

    #[test]
    fn mark_depends_on_the_producer_and_the_offset() {
        let aborted = vec![AbortedTransaction {
            producer_id: ProducerId(1),
            first_offset: Offset(5),
            marker_offset: Offset(9),
            last_stable_offset: Offset(10),
        }];
        let open = vec![OpenTransaction { producer_id: ProducerId(1), first_offset: Offset(20) }];
        let fetched = Fetched { aborted, open, last_stable_offset: Offset(20), ..Fetched::default() };
        for (producer, offset, expected) in [
            (1, 4, None),
            (1, 5, Some(Aborted)),
            (2, 6, None),
            (1, 8, Some(Aborted)),
            (1, 10, None),
            (1, 20, Some(Open)),
            (2, 21, Some(BehindOpen)),
        ] {
            let builder = BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), 0);
            let mut builder = builder.transactional().base_offset(Offset(offset));
            builder.push(TimestampMs(1), None, None).unwrap();
            let batch = builder.build().unwrap();
            assert_eq!(TransactionMark::of(batch.view(), &fetched), expected, "{producer} at {offset}");
        }
    }
}
