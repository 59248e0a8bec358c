//! The recall of a delayed message.
//!
//! ```text
//! recall handle:  URL-safe base64 of "v1 TOPIC BROKER DELIVERY_TIME_MS MESSAGE_ID HANDLE"
//! ```
//!
//! The Java client requires the first five words, and sends the request to that broker. It ignores the last word, which
//! is the handle of the gRPC front end.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use duolog_broker::api::handles;
use duolog_broker::api::messages::DeferredHandle;
use duolog_broker::api::queues::Queue;
use duolog_types::{AclOperation, TimestampMs};

use crate::remoting::access;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

/// The permission is that of the handle's topic, whichever topic the request names.
pub(super) async fn recall(server: &Server, request: &Request) -> Result<Command> {
    let (handle, message_id) = read(request.command.text("recallHandle")?)
        .ok_or_else(|| RemotingError::invalid("invalid recall handle: use the one in the result of the send"))?;
    let queue = server.broker.metadata().queue_of(handle.partition);
    let queue =
        queue.ok_or_else(|| RemotingError::new(codes::TOPIC_NOT_EXIST, "the message's topic does not exist"))?;
    access::require_topic(server, request, AclOperation::Write, &queue.topic)?;
    let message_id = message_id.as_str();
    let serve_locally = || async {
        server.broker.deferred().recall(handle).await?;
        Ok(Command::success().with("msgId", message_id))
    };
    at_leader(server, request, queue.partition, serve_locally).await
}

/// The recall handle of a delayed message.
pub(super) fn write(queue: &Queue, handle: &DeferredHandle, deliver_at: TimestampMs, message_id: &str) -> String {
    let broker = broker_name(queue.broker);
    let handle = handles::write_deferred(handle, "");
    URL_SAFE.encode(format!("v1 {} {broker} {} {message_id} {handle}", queue.topic, deliver_at.0))
}

/// The handle and the message id in a recall handle.
fn read(text: &str) -> Option<(DeferredHandle, String)> {
    let text = String::from_utf8(URL_SAFE.decode(text).ok()?).ok()?;
    let (message_id, handle) = text.strip_prefix("v1 ")?.splitn(4, ' ').nth(3)?.rsplit_once(' ')?;
    Some((handles::read_deferred(handle).ok()?.0, message_id.to_owned()))
}

#[cfg(test)]
mod tests {
    use duolog_types::{BrokerGroupId, LogIndex, Term};
    use proptest::prelude::*;

    use super::*;
    use crate::remoting::api::fixtures::queue_at;

    proptest! {
        #[test]
        fn handle_round_trips_and_names_its_broker(index in any::<u64>(), slot in any::<u32>(), id in ".{0,40}") {
            let queue = queue_at(BrokerGroupId(2), 0);
            let handle = DeferredHandle { partition: queue.partition, index: LogIndex(index), term: Term(3), slot };
            let text = write(&queue, &handle, TimestampMs(9), &id);
            prop_assert!(URL_SAFE.decode(&text).unwrap().starts_with(b"v1 t broker-2 9 "));
            prop_assert_eq!(read(&text), Some((handle, id)));
        }
    }

    #[test]
    fn foreign_handle_is_rejected() {
        assert_eq!(read("not base64"), None);
        for words in ["", "v1 t broker-a 9 ID", "v1 t broker-2 9 ID nonsense"] {
            assert_eq!(read(&URL_SAFE.encode(words)), None, "{words}");
        }
    }
}
