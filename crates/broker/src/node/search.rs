//! Lookups of single messages. Records of open or aborted Kafka transactions are not messages.

use duolog_record::Record;
use duolog_types::{Offset, TopicPartition};

use crate::api::ItemResult;
use crate::api::search::{Search, Searched};
use crate::node::broker::Broker;
use crate::pop;

impl Broker {
    /// Finds messages by id or key. It works backwards from the ends of all partitions in turn, until it has enough.
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `UnknownTopicId`, `UnknownPartition`, `Storage`.
    pub async fn search(&self, search: &Search) -> ItemResult<Searched> {
        pop::search(&self.0.pop, search).await
    }

    /// The message at an offset; `None` if there is none.
    ///
    /// # Errors
    /// As [`Broker::search`].
    pub async fn message_at(&self, partition: TopicPartition, offset: Offset) -> ItemResult<Option<Record>> {
        pop::message_at(&self.0.pop, partition, offset).await
    }
}
