//! The sequencer's view of the applied state.

use duolog_record::check_back::IdHash;
use duolog_record::entry::Address;
use duolog_state::rows::{DeferredRow, PreparedIdRow, ProducerRow};
use duolog_state::{StateError, TableReader, reader};
use duolog_types::link::Mirror;
use duolog_types::{Offset, ProducerId, TopicId, TopicPartition};

/// The applied state. Every entry reported as applied MUST be visible in it.
pub trait SequencerState {
    /// The log end offset; `None` when the partition is not hosted here.
    ///
    /// # Errors
    /// When the tables fail: the replica stops.
    fn log_end(&self, partition: TopicPartition) -> Result<Option<Offset>, StateError>;

    /// The mark of a topic; `None` if it is no mirror.
    ///
    /// # Errors
    /// When the tables fail: the replica stops.
    fn mirror(&self, topic: TopicId) -> Result<Option<Mirror>, StateError>;

    /// An idempotent producer in a partition.
    ///
    /// # Errors
    /// When the tables fail: the replica stops.
    fn producer(&self, partition: TopicPartition, id: ProducerId) -> Result<Option<ProducerRow>, StateError>;

    /// A deferred message of a partition.
    ///
    /// # Errors
    /// When the tables fail: the replica stops.
    fn deferred(&self, partition: TopicPartition, address: Address) -> Result<Option<DeferredRow>, StateError>;

    /// An id of check-back in a partition.
    ///
    /// # Errors
    /// When the tables fail: the replica stops.
    fn prepared_id(&self, partition: TopicPartition, id: IdHash) -> Result<Option<PreparedIdRow>, StateError>;
}

/// The applied state, read from the tables.
pub struct TableState<'a>(pub &'a dyn TableReader);

impl SequencerState for TableState<'_> {
    fn log_end(&self, partition: TopicPartition) -> Result<Option<Offset>, StateError> {
        reader::log_end(self.0, partition)
    }

    fn mirror(&self, topic: TopicId) -> Result<Option<Mirror>, StateError> {
        reader::hosted_mirror(self.0, topic)
    }

    fn producer(&self, partition: TopicPartition, id: ProducerId) -> Result<Option<ProducerRow>, StateError> {
        reader::producer(self.0, partition, id)
    }

    fn deferred(&self, partition: TopicPartition, address: Address) -> Result<Option<DeferredRow>, StateError> {
        reader::deferred(self.0, partition, address)
    }

    fn prepared_id(&self, partition: TopicPartition, id: IdHash) -> Result<Option<PreparedIdRow>, StateError> {
        reader::prepared_id(self.0, partition, id)
    }
}
