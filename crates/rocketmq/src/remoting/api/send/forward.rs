//! The call that carries the sends of one connection to their leader.

use duolog_broker::{Call, CallOptions, CallResult, Traffic};
use duolog_types::{BrokerGroupId, Protocol, Session, TopicId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::{Stored, admit, find_queue, store, timeout_of};
use crate::remoting::api::name;
use crate::remoting::connection::Connection;
use crate::remoting::connection::send_queue::QueuedSend;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::Result;
use crate::remoting::request::{Origin, Request};
use crate::remoting::server_state::{LEADER_WAIT, Server};

/// Forwards a send once, behind the earlier sends of its connection to the same topic and broker group.
pub(super) async fn forward_send(
    server: &Server,
    request: &Request,
    connection: &Connection,
    group: BrokerGroupId,
    topic: TopicId,
    deadline: Instant,
) -> Result<Command> {
    let call = |session: Session, commands: Vec<Command>| async move {
        server.broker.metadata().check_quorum(group)?;
        let sends = ForwardedSends { origin: Origin { session, ..request.origin }, commands };
        server.broker.calls().call_leader_once(group, sends).await
    };
    let send = QueuedSend { session: request.origin.session.clone(), command: request.command.clone(), deadline };
    let queue = connection.forwarded_sends.get(group, topic);
    queue.forward(send, call).await
}

/// Sends in the order of their arrival. None is for a retry topic.
#[derive(Serialize, Deserialize)]
pub(in crate::remoting) struct ForwardedSends {
    origin: Origin,
    commands: Vec<Command>,
}

impl Call for ForwardedSends {
    const NAME: &'static str = "remoting.forward_sends";
    type Service = Server;
    type Response = Vec<Result<Command>>;

    /// The call ends early if its leader is replaced.
    fn options(&self) -> CallOptions {
        let longest = self.commands.iter().map(timeout_of).max().unwrap_or_default();
        CallOptions::at_most_once(longest.max(2 * LEADER_WAIT)).with_traffic(Traffic::Messages)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Self { origin, commands } = self;
        let started_at = Instant::now();
        let client = server.broker.resources().forwarded(&origin.session, Protocol::Remoting);
        let mut sends = Vec::with_capacity(commands.len());
        for command in commands {
            let deadline = started_at + timeout_of(&command);
            let request = Request {
                name: name(command.code).unwrap_or_default(),
                command,
                origin: origin.clone(),
                connection: None,
                client: client.clone(),
                hold_left: None,
            };
            // A send that yielded for tokio's cooperative budget could be overtaken.
            sends.push(unconstrained(store_forwarded(server, request, deadline)));
        }
        let (results, _) = client.trace("SEND_MESSAGE", started_at, Box::pin(join_all(sends))).await;
        // The lease may expire while a send waits for the others, so the confirmations come last.
        Ok(results.into_iter().map(|stored| stored?.confirm(server)).collect())
    }
}

async fn store_forwarded(server: &Server, request: Request, deadline: Instant) -> Result<Stored> {
    let header = admit(server, &request).await?;
    let queue = find_queue(server, &request, &header).await?;
    store(server, &request, &header, &queue, deadline).await
}
