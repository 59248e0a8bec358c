//! A consumer's request to get a message again later. It names the message only by its commit-log offset.

use duolog_broker::api::queues::SendBack;

use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::offset_id::Position;
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

pub(super) async fn send_back(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let group = request.group("group")?;
    let number: i64 = command.field("offset")?;
    let unknown = || RemotingError::invalid(format!("no message has the commit-log offset {number}"));
    let Some(Position::Visible { partition_number, offset }) = Position::decode(number) else { return Err(unknown()) };
    let queue = server.broker.metadata().queue_by_number(partition_number).ok_or_else(unknown)?;
    access::require_consumer(server, request, &group, &queue.topic)?;
    let send_back = &SendBack {
        group,
        partition: queue.partition,
        offset,
        delay_level: command.optional("delayLevel")?.unwrap_or(0),
        retries_max: command.optional::<i32>("maxReconsumeTimes")?.and_then(|count| u32::try_from(count).ok()),
    };
    let serve_locally = || async {
        server.broker.pop().send_back(send_back.clone()).await?;
        Ok(Command::success())
    };
    at_leader(server, request, queue.partition, serve_locally).await
}
