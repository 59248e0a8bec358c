//! Light message queues. A consumer names one as queue 0 of a topic `%LMQ%NAME`, which has no route. A lite topic is
//! `%LMQ%$PARENT$NAME`.

use std::net::SocketAddr;
use std::ops::Range;

use duolog_broker::api::lite::{
    LIGHT_QUEUE_PREFIX, LIGHT_QUEUES_HEADER, LightMessage, LightQueue, LightQueueView, is_light_queue_name,
};
use duolog_broker::{Boundary, Call, CallOptions, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::common::lite;
use crate::remoting::convert;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::message::{Message, property};
use crate::remoting::routing::{Target, call_host};
use crate::remoting::server_state::{LEADER_WAIT, Server};

/// A light message queue or a lite topic at one broker. The asynchronous methods need the leader of the broker or of the target.
pub(super) struct Light {
    pub(super) broker_group: BrokerGroupId,
    pub(super) queue: LightQueue,
}

impl Light {
    /// `None` for the name of an ordinary topic.
    pub(super) fn named(server: &Server, topic: &str, broker_group: BrokerGroupId) -> Result<Option<Self>> {
        if !topic.starts_with(LIGHT_QUEUE_PREFIX) {
            return Ok(None);
        }
        if let Some((parent, name)) = lite::split_queue_name(topic) {
            return Self::lite(server, parent, name, broker_group).map(Some);
        }
        if !is_light_queue_name(topic) {
            return Err(RemotingError::invalid(
                "the name of the light message queue is too long or has control characters",
            ));
        }
        if !server.broker.metadata().brokers()?.contains(&broker_group) {
            return Err(RemotingError::invalid("a name server has no light message queues: use a broker's address"));
        }
        Ok(Some(Self { broker_group, queue: LightQueue { parent: None, name: topic.to_owned() } }))
    }

    /// A lite topic. At a broker that its name does not select, it is looked for in the first queue.
    pub(super) fn lite(server: &Server, parent: &str, name: &str, broker_group: BrokerGroupId) -> Result<Self> {
        lite::check_name(name).map_err(RemotingError::invalid)?;
        let first = server.broker.metadata().queue(parent, broker_group, 0)?;
        let partition = lite::partition_of(&server.broker, &first.head, name);
        let selected = server.broker.metadata().queue_of(TopicPartition { topic: first.head.id, partition });
        let queue = selected.filter(|queue| queue.broker == broker_group).unwrap_or(first);
        Ok(Self { broker_group, queue: LightQueue::lite(queue.partition, name) })
    }

    /// A lite topic follows its partition in a split. A light message queue stays in the first group of its broker.
    pub(super) fn target(&self) -> Target {
        self.queue.parent.map_or(Target::Group(self.broker_group), Target::Partition)
    }

    pub(super) fn host(&self, server: &Server) -> Result<BrokerGroupId> {
        self.target().host(server)
    }

    pub(super) async fn offsets(&self, server: &Server) -> Result<Range<Offset>> {
        let host = self.host(server)?;
        let queue = self.queue.clone();
        Ok(call_host(server, host, ReadLightOffsets { host, queue, group: None }).await?.0)
    }

    pub(super) async fn committed(&self, server: &Server, group: &GroupId) -> Result<Option<Offset>> {
        let host = self.host(server)?;
        let queue = self.queue.clone();
        Ok(call_host(server, host, ReadLightOffsets { host, queue, group: Some(group.clone()) }).await?.1)
    }

    /// Lists the queues that have the same parent, by name and starting with this one.
    pub(super) async fn list(
        &self,
        server: &Server,
        limit: usize,
        group: Option<&GroupId>,
    ) -> Result<Vec<LightQueueView>> {
        let host = self.host(server)?;
        let from = self.queue.clone();
        call_host(server, host, ListLightQueues { host, from, limit, group: group.cloned() }).await
    }

    /// The store time of a message in milliseconds; `None` if it is not retained.
    pub(super) async fn time_at(&self, server: &Server, offset: Offset) -> Result<Option<i64>> {
        let host = self.host(server)?;
        let queue = self.queue.clone();
        call_host(server, host, ReadLightTime { host, queue, offset }).await
    }

    /// The store time of the message before an offset, or else 0.
    pub(super) async fn time_before(&self, server: &Server, offset: Offset) -> Result<i64> {
        Ok(self.time_at(server, Offset(offset.0 - 1)).await?.unwrap_or(0))
    }

    pub(super) async fn boundary(&self, server: &Server, boundary: Boundary) -> Result<Offset> {
        let offsets = self.offsets(server).await?;
        let (since_ms, back) = match boundary {
            Boundary::First => return Ok(offsets.start),
            Boundary::End => return Ok(offsets.end),
            Boundary::AtOrAfter(time) => (time.0, 0),
            Boundary::AtOrBefore(time) => (time.0.saturating_add(1), 1),
        };
        let mut low = offsets.start.0;
        let mut high = offsets.end.0;
        while low < high {
            let middle = low.midpoint(high);
            match self.time_at(server, Offset(middle)).await? {
                Some(time_ms) if time_ms >= since_ms => high = middle,
                Some(_) | None => low = middle + 1,
            }
        }
        Ok(Offset(low - back).max(offsets.start))
    }
}

/// Converts a message of the queue `topic`; `None` if the topic that stores it was deleted.
///
/// Its queue offset is that in the light message queue, because a push consumer commits it.
pub(super) fn to_message<'a>(
    server: &'a Server,
    topic: &'a str,
    found: &'a LightMessage,
    host: SocketAddr,
) -> Option<Message<'a>> {
    let mut message =
        convert::to_message(&found.record, &server.broker.metadata().queue_of(found.partition)?, server.store(host));
    message.queue_offset = found.queue_offset.0;
    let names = message.properties.entry(LIGHT_QUEUES_HEADER.into()).or_insert_with(|| topic.into());
    let offset_in = |name: &str| if name == topic { found.queue_offset.to_string() } else { "-1".to_owned() };
    let offsets: Vec<String> = names.split(',').map(offset_in).collect();
    message.properties.insert(property::LIGHT_QUEUE_OFFSETS.into(), offsets.join(",").into());
    Some(message)
}

/// Returns the retained offsets of a light queue, and the one that a group has committed.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadLightOffsets {
    host: BrokerGroupId,
    queue: LightQueue,
    group: Option<GroupId>,
}

impl Call for ReadLightOffsets {
    const NAME: &'static str = "remoting.read_light_offsets";
    type Service = Server;
    type Response = (Range<Offset>, Option<Offset>);

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let committed = match &self.group {
            Some(group) => server.broker.pop().light_committed(self.host, &self.queue, group).await?,
            None => None,
        };
        Ok((server.broker.pop().light_offsets(self.host, &self.queue).await?, committed))
    }
}

/// See [`Light::time_at`].
#[derive(Serialize, Deserialize)]
pub(super) struct ReadLightTime {
    host: BrokerGroupId,
    queue: LightQueue,
    offset: Offset,
}

impl Call for ReadLightTime {
    const NAME: &'static str = "remoting.read_light_time";
    type Service = Server;
    type Response = Option<i64>;

    /// The message may be in the bucket.
    fn options(&self) -> CallOptions {
        CallOptions::idempotent(2 * LEADER_WAIT)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        Ok(server.broker.pop().light_arrival(self.host, &self.queue, self.offset).await?.map(|time| time.0))
    }
}

/// See [`Light::list`].
#[derive(Serialize, Deserialize)]
pub(super) struct ListLightQueues {
    host: BrokerGroupId,
    from: LightQueue,
    limit: usize,
    group: Option<GroupId>,
}

impl Call for ListLightQueues {
    const NAME: &'static str = "remoting.list_light_queues";
    type Service = Server;
    type Response = Vec<LightQueueView>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Self { host, from, limit, group } = self;
        Ok(server.broker.pop().light_queues(host, from.parent, &from.name, limit, group.as_ref()).await?)
    }
}
