//! Acknowledgements and changes of the invisible time.
//!
//! The receipt alone decides the queue. The request's topic, broker name, queue id and offset are ignored.

use duolog_broker::api::messages::{Consumer, ReceiptHandle};

use super::checkpoint::{self, Invisibility};
use super::{consumer, invisible_ms};
use crate::remoting::access;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

pub(in crate::remoting) async fn acknowledge(server: &Server, request: &Request) -> Result<Command> {
    let (consumer, receipt) = authorize(server, request)?;
    let serve_locally = || async {
        for result in server.broker.pop().acknowledge(consumer.clone(), vec![receipt]).await {
            result?;
        }
        Ok(Command::success())
    };
    at_leader(server, request, receipt.partition, serve_locally).await
}

/// A push consumer sends this for a failed message, with its retry delay. The response has no room for the new receipt,
/// so the message can only be acknowledged after its next delivery.
pub(in crate::remoting) async fn change_invisible_time(server: &Server, request: &Request) -> Result<Command> {
    let (consumer, receipt) = authorize(server, request)?;
    let duration_ms = invisible_ms(&request.command, 0)?;
    let is_suspended = request.command.flag("suspend");
    let serve_locally = || async {
        if is_suspended {
            server.broker.pop().suspend(consumer.clone(), receipt, duration_ms).await?;
        } else {
            server.broker.pop().change_invisible(consumer.clone(), receipt, duration_ms).await?;
        }
        Ok(Invisibility { since: server.broker.clock().now(), duration_ms }.response(codes::SUCCESS))
    };
    at_leader(server, request, receipt.partition, serve_locally).await
}

/// Authorizes a request for the topic of its receipt.
fn authorize(server: &Server, request: &Request) -> Result<(Consumer, ReceiptHandle)> {
    let group = request.group("consumerGroup")?;
    let receipt = checkpoint::read(request.command.text("extraInfo")?)?;
    let unknown = || RemotingError::new(codes::TOPIC_NOT_EXIST, "the queue of the receipt does not exist");
    let queue = server.broker.metadata().queue_of(receipt.partition).ok_or_else(unknown)?;
    access::require_consumer(server, request, &group, &queue.topic)?;
    Ok((consumer(request, group), receipt))
}
