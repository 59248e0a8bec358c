//! The last sequence that each idempotent producer has sent on one connection.
//!
//! A batch may be rejected before it reaches the sequencer, while the next batch of the connection gets through. The
//! sequencer must not take that one for the first that its producer has to send, however often it arrives.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use duolog_record::BatchView;
use duolog_state::sequence;
use duolog_types::ProducerId;
use parking_lot::Mutex;

use crate::metadata::image::TopicRef;

/// At this many pairs of producer and partition, all are dropped. Their next batches then count as not pipelined.
const ENTRIES_MAX: usize = 1_024;

/// The sequences of one connection, by the hash of the partition, the producer and its epoch.
#[derive(Debug, Default)]
pub struct SentSequences(Mutex<HashMap<u64, i32>>);

impl SentSequences {
    /// Records a batch, and returns whether the connection's previous batch of this producer and partition had an earlier
    /// sequence. Call it in the order of the requests, also for a batch that is going to be rejected.
    pub fn note(&self, topic: &TopicRef, partition: i32, records: &[u8]) -> bool {
        let Ok(batch) = BatchView::parse(records) else { return false };
        if batch.producer_id() < ProducerId(0) || batch.base_sequence() < 0 {
            return false;
        }
        let mut key = DefaultHasher::new();
        (topic, partition, batch.producer_id().0, batch.producer_epoch().0).hash(&mut key);
        let mut sequences = self.0.lock();
        let previous = sequences.insert(key.finish(), batch.base_sequence());
        if sequences.len() > ENTRIES_MAX {
            sequences.clear();
        }
        previous.is_some_and(|previous| sequence::is_before(previous, batch.base_sequence()))
    }
}
