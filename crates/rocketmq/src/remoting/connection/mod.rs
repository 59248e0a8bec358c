//! A client connection. Through a [`Connection`], any task sends requests to the client.

mod outbox;
pub(super) mod send_queue;

use std::collections::HashMap;
use std::sync::Once;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_broker::resources::Client;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::outbox::Outbox;
use self::send_queue::SendQueues;
use super::protocol::codec::BODY_BYTES_MAX;
use super::protocol::codes;
use super::protocol::command::{Command, Kind};
use super::protocol::error::{RemotingError, Result};

/// Calls that wait for one client at the same time.
pub(super) const CALLS_MAX: usize = 1_024;
/// A response with a larger body is rejected while the client is far behind with reading.
const SMALL_BODY_BYTES_MAX: usize = 4 << 10;

/// The shared state of a connection.
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    /// Orders the release of queues after the client's earlier offset commits, and before its later queue locks. A release
    /// holds the write lock, and those hold read locks.
    pub(super) releases: tokio::sync::RwLock<()>,
    /// Keeps sends in order while they wait for a quota.
    pub(super) throttled_sends: tokio::sync::Mutex<()>,
    /// Keeps sends in order on their way to another node.
    pub(super) forwarded_sends: SendQueues,
    /// Whether each request must be signed. If not, the client is anonymous or has a certificate.
    pub(super) requires_signature: bool,
    /// Limits the log to the first unreadable request.
    pub(super) unreadable_warning: Once,
    pub(super) outbox: Mutex<Outbox>,
    /// Wakes the connection's task when another task has added to the outbox.
    pub(super) writer: AtomicWaker,
    /// The calls without a response, by `opaque`.
    calls: Mutex<HashMap<i32, oneshot::Sender<Command>>>,
    next_opaque: AtomicI32,
}

/// Removes a call when its caller stops waiting.
struct PendingCall<'a>(&'a Connection, i32);

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.0.calls.lock().remove(&self.1);
    }
}

impl Connection {
    pub(super) fn new(requires_signature: bool, client: &Client) -> Self {
        // The gRPC front end numbers its connections from 0.
        static NEXT_ID: AtomicU64 = AtomicU64::new(1 << 63);
        Self {
            id: ConnectionId(NEXT_ID.fetch_add(1, Ordering::Relaxed)),
            releases: tokio::sync::RwLock::new(()),
            throttled_sends: tokio::sync::Mutex::new(()),
            forwarded_sends: SendQueues::default(),
            requires_signature,
            unreadable_warning: Once::new(),
            outbox: Mutex::new(Outbox::new(client)),
            writer: AtomicWaker::new(),
            calls: Mutex::default(),
            next_opaque: AtomicI32::new(0),
        }
    }

    /// Queues a one-way request. Returns `false` if the connection is closed or [full](Self::is_full).
    pub(super) fn notify(&self, command: Command) -> bool {
        self.send(Command { kind: Kind::OneWay, opaque: self.next_opaque.fetch_add(1, Ordering::Relaxed), ..command })
    }

    /// Sends a request and returns the client's response, whatever its code.
    ///
    /// # Errors
    /// `SYSTEM_BUSY` if the request was not sent. `SYSTEM_ERROR` if the time ran out or the connection closed.
    pub(super) async fn call(&self, command: Command, timeout: Duration) -> Result<Command> {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        let _pending = PendingCall(self, opaque);
        let has_room = {
            let mut calls = self.calls.lock();
            calls.insert(opaque, sender);
            calls.len() <= CALLS_MAX
        };
        if !has_room || !self.send(Command { kind: Kind::Request, opaque, ..command }) {
            return Err(RemotingError::new(codes::SYSTEM_BUSY, "the client has disconnected or is overloaded"));
        }
        let remark = match tokio::time::timeout(timeout, response).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(_)) => "the client disconnected before it responded".to_owned(),
            Err(_) => format!("the client did not respond within {} ms", timeout.as_millis()),
        };
        Err(RemotingError::new(codes::SYSTEM_ERROR, remark))
    }

    /// Whether the client has left so much unread that it gets no more messages.
    pub(super) fn is_full(&self) -> bool {
        self.outbox.lock().is_full()
    }

    fn send(&self, request: Command) -> bool {
        let is_queued = {
            let mut outbox = self.outbox.lock();
            request.body.len() <= BODY_BYTES_MAX && !outbox.is_full() && outbox.push(request)
        };
        self.writer.wake();
        is_queued
    }

    /// Queues a response, or an error in its place if it is too large. Returns the code that the client gets. It wakes
    /// nobody, because only the connection's task calls it.
    pub(super) fn respond(&self, opaque: i32, response: Command) -> i32 {
        let mut outbox = self.outbox.lock();
        let response = match response.body.len() {
            bytes if bytes > BODY_BYTES_MAX => {
                let remark = format!("the response has {bytes} bytes: clients read at most {BODY_BYTES_MAX}");
                Command::from(RemotingError::new(codes::SYSTEM_ERROR, remark))
            }
            bytes if bytes > SMALL_BODY_BYTES_MAX && outbox.overflows() => {
                Command::from(RemotingError::new(codes::SYSTEM_BUSY, "the client has too many unread responses"))
            }
            _ => response,
        };
        let code = response.code;
        outbox.push(Command { kind: Kind::Response, opaque, ..response });
        code
    }

    /// Passes a client's response to its caller, if that still waits.
    pub(super) fn complete(&self, response: Command) {
        let caller = self.calls.lock().remove(&response.opaque);
        if let Some(caller) = caller {
            drop(caller.send(response));
        }
    }

    /// Discards all output from now on, and fails the waiting calls.
    pub(super) fn close(&self) {
        self.outbox.lock().close();
        self.calls.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use duolog_broker::resources::{Limits, PoolKind, Resources};
    use futures_util::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(3_600);

    fn request() -> Command {
        Command::new(Kind::Request, codes::to_client::GET_CONSUMER_RUNNING_INFO)
    }

    #[tokio::test]
    async fn calls_end_with_their_response_or_the_connection() {
        let connection = Connection::new(false, &Client::default());
        let [mut first, mut second, mut third] = [(); 3].map(|()| Box::pin(connection.call(request(), LONG)));
        for call in [&mut first, &mut second, &mut third] {
            assert_eq!(call.now_or_never(), None);
        }
        drop(third);
        assert_eq!(connection.calls.lock().len(), 2);

        let response = Command { opaque: 1, ..Command::response(codes::QUERY_NOT_FOUND) };
        connection.complete(response.clone());
        assert_eq!(second.await, Ok(response));
        connection.close();
        assert_eq!(first.await.unwrap_err().code, codes::SYSTEM_ERROR);
        assert_eq!(connection.call(request(), LONG).await.unwrap_err().code, codes::SYSTEM_BUSY);
        assert!(!connection.notify(request()));
    }

    #[test]
    fn client_that_does_not_read_gets_only_small_responses() {
        let client = Resources::new(Limits { response_bytes: 128 << 20, ..Limits::default() }).unlisted();
        let connection = Connection::new(false, &client);
        let large = Command::success().with_body(vec![0_u8; 8 << 20]);
        let response_codes: Vec<i32> = (0..9).map(|opaque| connection.respond(opaque, large.clone())).collect();
        assert_eq!(response_codes[7..], [codes::SUCCESS, codes::SYSTEM_BUSY]);
        assert_eq!(connection.respond(9, Command::success()), codes::SUCCESS);
        assert!(!connection.notify(request()));
        connection.close();
        assert_eq!(client.pool_usage(PoolKind::Responses).reserved_bytes, 0);
    }
}
