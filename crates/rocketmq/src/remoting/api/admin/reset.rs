//! Resetting and copying the offsets of a consumer group in one broker's queues.

use std::collections::BTreeMap;

use duolog_broker::Boundary;
use duolog_broker::api::RunningConsumers;
use duolog_broker::api::queues::{Queue, retry_topic};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, BrokerGroupId, Offset, TimestampMs, TopicPartition};

use super::progress::only_queue;
use super::{data_group, offset_table, queues_in};
use crate::remoting::api::light::Light;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::MessageQueue;
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;
use crate::remoting::{access, members};

/// The parameters of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Reset {
    /// `None` means all queues of the broker.
    queue_id: Option<u32>,
    target: Target,
    /// Whether an offset may move forward, which skips messages.
    may_skip: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Offset(Offset),
    Time(TimestampMs),
    End,
}

impl Reset {
    /// −1 stands for no queue, no offset, and the current time.
    fn of(command: &Command) -> Result<Self> {
        let queue_id = command.optional::<i32>("queueId")?.and_then(|id| u32::try_from(id).ok());
        let offset = command.optional::<i64>("offset")?.filter(|offset| *offset != -1 && queue_id.is_some());
        let target = match (offset, command.field::<i64>("timestamp")?) {
            (Some(offset), _) => Target::Offset(Offset(offset)),
            (None, ..0) => Target::End,
            (None, time) => Target::Time(TimestampMs(time)),
        };
        // `mqadmin` never sets `isForce` together with an offset.
        let may_skip = offset.is_some() || command.flag("isForce");
        Ok(Self { queue_id, target, may_skip })
    }

    /// The offset to commit.
    fn limited(self, target: Offset, committed: Option<Offset>) -> Offset {
        committed.filter(|_| !self.may_skip).map_or(target, |committed| committed.min(target))
    }
}

pub(in crate::remoting) async fn reset(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("group")?;
    let topic = request.command.text("topic")?;
    access::require_consumer(server, request, &group, topic)?;
    let reset = Reset::of(&request.command)?;
    let broker_group = data_group(server, request)?;
    if let Some(light) = Light::named(server, topic, broker_group)? {
        let serve_locally = || apply_light(server, &group, topic, &light, reset);
        return Box::pin(at_leader(server, request, light.target(), serve_locally)).await;
    }
    at_leader(server, request, broker_group, || apply(server, &group, topic, broker_group, reset)).await
}

/// Runs at the leader, which has the offsets of these queues.
async fn apply(
    server: &Server,
    group: &GroupId,
    topic: &str,
    broker_group: BrokerGroupId,
    reset: Reset,
) -> Result<Command> {
    let queues = match reset.queue_id {
        Some(id) => vec![server.broker.metadata().queue(topic, broker_group, id)?],
        None => queues_in(server, topic, broker_group)?,
    };
    let partitions: Vec<TopicPartition> = queues.iter().map(|queue| queue.partition).collect();
    let committed: BTreeMap<TopicPartition, Offset> =
        server.broker.groups().fetch_at_coordinator(group, Some(partitions)).await?.into_iter().collect();
    let mut moved = Vec::new();
    let mut entries = Vec::new();
    for queue in &queues {
        let old = committed.get(&queue.partition).copied();
        let target = resolve(server, queue, reset.target).await?;
        let new = reset.limited(target, old);
        // Consumers are ahead of their committed offsets, so a queue that stays must not send them back.
        if new == target {
            moved.push((queue.partition, new));
        }
        entries.push((MessageQueue::from(queue), new.0));
    }
    if !moved.is_empty() {
        let running = running(server, group, topic).await;
        server.broker.groups().reset_consumers(group, moved, &running).await?;
    }
    Ok(offset_table(entries))
}

async fn apply_light(server: &Server, group: &GroupId, topic: &str, light: &Light, reset: Reset) -> Result<Command> {
    if light.queue.parent.is_some() && server.broker.metadata().group_config(group).lite_parent().is_some() {
        let remark = format!("group {group} has lite consumers: reset the parent, or subscribe with an offset option");
        return Err(RemotingError::invalid(remark));
    }
    let offsets = light.offsets(server).await?;
    let target = match reset.target {
        Target::End => offsets.end,
        Target::Time(time) => light.boundary(server, Boundary::AtOrAfter(time)).await?,
        Target::Offset(offset) => within(offset, offsets.start, offsets.end)?,
    };
    let new = reset.limited(target, light.committed(server, group).await?);
    if new == target {
        let running = running(server, group, topic).await;
        server.broker.pop().reset_light(light.host(server)?, &light.queue, group, new, &running).await?;
    }
    Ok(offset_table(vec![(only_queue(topic, light.broker_group), new.0)]))
}

async fn running(server: &Server, group: &GroupId, topic: &str) -> RunningConsumers {
    let mut running = RunningConsumers::default();
    for member in members::list(server, group).await {
        // A pull consumer with assigned queues has no subscriptions.
        let subscriptions = &member.consumption.subscriptions;
        if !member.consumption.is_broadcasting() {
            running.has_clustering = true;
        } else if subscriptions.is_empty() || subscriptions.iter().any(|known| known.topic == topic) {
            running.broadcasting.push(member.identity.client_id);
        }
    }
    running
}

/// Copies a group's offsets on this broker to another group, for one topic or for all.
pub(in crate::remoting) async fn clone_offsets(server: &Server, request: &Request) -> Result<Command> {
    let source = request.group("srcGroup")?;
    let target = request.group("destGroup")?;
    access::require_group(server, request, AclOperation::Describe, &source)?;
    access::require_group(server, request, AclOperation::Read, &target)?;
    let topic = request.command.optional_text("topic").filter(|topic| !topic.trim().is_empty());
    let broker_group = data_group(server, request)?;
    let mut offsets = Vec::new();
    for (partition, offset) in server.broker.groups().fetch_at_coordinator(&source, None).await? {
        let Some(queue) = server.broker.metadata().queue_of(partition) else { continue };
        let is_selected = topic.map_or_else(|| *queue.topic != retry_topic(&source), |topic| *queue.topic == *topic);
        if queue.broker == broker_group && is_selected {
            access::require_consumer(server, request, &target, &queue.topic)?;
            offsets.push((partition, offset));
        }
    }
    server.broker.groups().commit_at_coordinator(&target, offsets).await?;
    Ok(Command::success())
}

async fn resolve(server: &Server, queue: &Queue, target: Target) -> Result<Offset> {
    match target {
        Target::End => Ok(server.broker.partitions().boundary(queue, Boundary::End).await?),
        Target::Time(time) => Ok(server.broker.partitions().boundary(queue, Boundary::AtOrAfter(time)).await?),
        Target::Offset(offset) => {
            let first = server.broker.partitions().boundary(queue, Boundary::First).await?;
            let end = server.broker.partitions().boundary(queue, Boundary::End).await?;
            within(offset, first, end)
        }
    }
}

fn within(offset: Offset, first: Offset, end: Offset) -> Result<Offset> {
    match (first..=end).contains(&offset) {
        true => Ok(offset),
        false => Err(RemotingError::invalid(format!("offset {offset}: expected {first} to {end}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remoting::protocol::command::Kind;

    fn parse(fields: &[(&str, &str)]) -> Reset {
        let command = Command::new(Kind::Request, 222);
        Reset::of(&fields.iter().fold(command, |command, (name, value)| command.with(name, value))).unwrap()
    }

    #[test]
    fn requests_of_both_versions_are_understood() {
        assert_eq!(
            parse(&[("timestamp", "-1"), ("isForce", "true")]),
            Reset { queue_id: None, target: Target::End, may_skip: true }
        );
        assert_eq!(
            parse(&[("timestamp", "7"), ("isForce", "false"), ("queueId", "-1"), ("offset", "-1")]),
            Reset { queue_id: None, target: Target::Time(TimestampMs(7)), may_skip: false }
        );
        assert_eq!(
            parse(&[("timestamp", "0"), ("isForce", "false"), ("queueId", "2"), ("offset", "9")]),
            Reset { queue_id: Some(2), target: Target::Offset(Offset(9)), may_skip: true }
        );
    }

    #[test]
    fn only_a_forced_reset_moves_forward() {
        for (may_skip, committed, expected) in
            [(true, Some(3), 5), (false, Some(3), 3), (false, Some(8), 5), (false, None, 5)]
        {
            let reset = Reset { queue_id: None, target: Target::End, may_skip };
            assert_eq!(reset.limited(Offset(5), committed.map(Offset)), Offset(expected), "{may_skip} {committed:?}");
        }
    }
}
