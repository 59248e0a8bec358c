//! Request and reply. A request is an ordinary message that names its requester. The reply is not stored: a node with a
//! connection of the requester pushes it there.

use std::time::Duration;

use duolog_broker::{Call, CallOptions, CallResult};
use duolog_types::{AclOperation, TimestampMs};
use serde::{Deserialize, Serialize};

use super::name_server::REPLY_TOPIC_SUFFIX;
use crate::remoting::convert::reply_address;
use crate::remoting::protocol::codes::{self, to_client};
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::message::{find_property, property, with_property};
use crate::remoting::protocol::send_header::SendHeader;
use crate::remoting::request::{Origin, Request};
use crate::remoting::routing::call_until_accepted;
use crate::remoting::server_state::Server;
use crate::remoting::{access, quotas};

/// How long a node waits for the requester's confirmation. The responder waits 3 s.
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The permission is that of the cluster's reply topic, whichever topic the request names.
pub(super) async fn reply(server: &Server, request: &Request) -> Result<Command> {
    let header = SendHeader::of(&request.command)?;
    let reply_topic = format!("{}{REPLY_TOPIC_SUFFIX}", server.config.cluster_name);
    access::require_topic(server, request, AclOperation::Write, &reply_topic)?;
    quotas::admit_send(server, request).await?;
    let requester = find_property(header.properties, property::REPLY_TO_CLIENT).ok_or_else(|| {
        let remark = "the reply has no property REPLY_TO_CLIENT: create it from the request message";
        RemotingError::new(codes::MESSAGE_ILLEGAL, remark)
    })?;
    let command = pushed(&header, &request.command, &request.origin, server.broker.clock().now());
    if !call_until_accepted(server, PushReply { requester: requester.to_owned(), command }).await {
        let remark = format!("the requester \"{requester:.200}\" is not connected, or did not confirm the reply");
        return Err(RemotingError::new(codes::SYSTEM_ERROR, remark));
    }
    // Java requires the fields of a send's response.
    Ok(Command::success().with("msgId", 0).with("queueId", header.queue_id.unwrap_or(0)).with("queueOffset", 0))
}

/// The command for the requester. Java requires all of these fields.
fn pushed(header: &SendHeader<'_>, reply: &Command, origin: &Origin, now: TimestampMs) -> Command {
    // A Go requester reads only zlib. A Go responder sets the compressed flag on a large body without compressing it.
    let body = header.decompress(&reply.body).ok().flatten().unwrap_or_else(|| reply.body.clone());
    Command::new(Kind::Request, to_client::PUSH_REPLY_MESSAGE_TO_CLIENT)
        .with("producerGroup", header.producer_group)
        .with("topic", header.topic)
        .with("defaultTopic", header.template)
        .with("defaultTopicQueueNums", header.template_queues)
        .with("queueId", header.queue_id.unwrap_or(0))
        .with("sysFlag", 0)
        .with("flag", header.flag)
        .with("properties", with_property(header.properties, "PUSH_REPLY_TIME", &now.0.to_string()))
        .with("bornTimestamp", header.born.unwrap_or(now).0)
        .with("bornHost", origin.client)
        .with("storeTimestamp", now.0)
        .with("storeHost", origin.store_host)
        .with_body(body)
}

/// Pushes a reply to a node's client. The result tells whether the client has confirmed it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PushReply {
    /// A [`reply_address`].
    requester: String,
    command: Command,
}

impl Call for PushReply {
    const NAME: &'static str = "remoting.push_reply";
    type Service = Server;
    type Response = bool;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(PUSH_TIMEOUT)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let connections = server.clients.matching(|client| {
            let identity = &client.identity;
            // The first test spares most clients the allocation of the second.
            self.requester.ends_with(identity.client_id.as_str())
                && self.requester == reply_address(&identity.session.principal, &identity.client_id)
        });
        // An older connection may be dead.
        let Some(newest) = connections.last() else { return Ok(false) };
        Ok(newest.connection.call(self.command, PUSH_TIMEOUT).await?.code == codes::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use duolog_types::{BrokerGroupId, Principal, Session};

    use super::*;

    #[test]
    fn requester_gets_plain_body_and_all_required_fields() {
        let client = SocketAddr::from(([10, 0, 0, 1], 1));
        let session = Session::new(Principal::Anonymous, client.ip(), "default".into());
        let origin = Origin { session, client, broker_group: BrokerGroupId(1), store_host: client };
        let header = SendHeader { system_flag: 1, properties: "CORRELATION_ID\u{1}7", ..SendHeader::default() };
        let plain = b"hello hello hello".to_vec();
        let zlib = hex::decode("789ccb48cdc9c957c84090003a2e067d").unwrap();
        for body in [zlib, plain.clone()] {
            let command = pushed(&header, &Command::new(Kind::Request, 324).with_body(body), &origin, TimestampMs(9));
            assert_eq!((command.body.to_vec(), command.text("sysFlag").unwrap()), (plain.clone(), "0"));
            assert_eq!(command.text("properties").unwrap(), "CORRELATION_ID\u{1}7\u{2}PUSH_REPLY_TIME\u{1}9\u{2}");
            // Those with `@CFNotNull` in `ReplyMessageRequestHeader`, in 4.9.8 and 5.5.0.
            let required = "producerGroup topic defaultTopic defaultTopicQueueNums queueId sysFlag bornTimestamp flag \
                            bornHost storeHost storeTimestamp";
            for name in required.split(' ') {
                assert!(command.fields.get(name).is_some(), "{name}");
            }
        }
    }
}
