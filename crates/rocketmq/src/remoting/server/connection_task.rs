//! The task of a connection. It reads, serves all requests concurrently, and writes responses as they become ready.
//!
//! ```text
//! read ─┬─ request ─▶ authenticate ─┬─ long poll ─▶ polls ────────────────┬─▶ outbox ─▶ write
//!       │                           └─ other ─▶ memory permit ─▶ requests ┘
//!       └─ response ─▶ the waiting call
//! ```
//!
//! - Requests and the outbox advance whenever reading waits, so a burst of requests shares its system calls.
//! - Requests are first polled in arrival order. A send takes its place in the log in that poll.
//! - Reading pauses at the limits of requests, request memory and unwritten responses. Long polls have their own limit,
//!   at which they are rejected, so they never pause it.
//! - Requests advance even if the client does not read, because they may hold resources that others wait for.
//! - A connection that waits for each small send runs on a shard, as a [`visitor`].
//! - When the connection ends, long polls are dropped and all other requests complete.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use duolog_broker::resources::{Client, PoolKind, Reservation, TooManyConnections};
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::frame_reader::ReadError;
use duolog_frontend::handshake::{Established, HandshakeError, Stream, establish, log_rejection};
use duolog_frontend::listener::{Accepted, EvictionGuard};
use duolog_frontend::pipeline::{Pipeline, advance_during, advance_until};
use duolog_frontend::shared_stream::SharedStream;
use duolog_net::Socket;
use duolog_net::visitor::{self, Next};
use duolog_types::{Principal, Protocol, Session};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::reader::{Frame, InputError, Reader, read_frame};
use crate::remoting::connection::{CALLS_MAX, Connection};
use crate::remoting::protocol::client_errors::is_withheld;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::error::RemotingError;
use crate::remoting::request::{Origin, Request};
use crate::remoting::server_state::Server;
use crate::remoting::{access, api, members};

/// The protocol's name in the log.
pub(super) const PROTOCOL: &str = "RocketMQ remoting";

/// The time for the PROXY protocol header and TLS.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// A connection without requests is closed after this time (RocketMQ's `serverChannelMaxIdleTimeSeconds`).
const IDLE_TIME_MAX: Duration = Duration::from_secs(120);
/// A client that reads nothing of its pending responses for this long is disconnected.
const WRITE_STALL_MAX: Duration = Duration::from_secs(60);

/// Requests in flight, without long polls. Requests that wait for calls to their own client cannot reach this limit, so
/// the client's responses are still read.
const REQUESTS_MAX: usize = 4 * CALLS_MAX;
/// Unwritten bytes above which reading pauses.
const UNWRITTEN_BYTES_MAX: usize = 4 << 20;
/// The same for a client that has yet to authenticate.
const UNAUTHENTICATED_UNWRITTEN_BYTES_MAX: usize = 4 << 10;
/// What a request and each of its fields count in addition to the frame. A typical pull counts as 5 KiB.
const REQUEST_OVERHEAD_BYTES: usize = 3 << 10;
const FIELD_OVERHEAD_BYTES: usize = 100;

/// Why a connection ends before the front end stops.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("no request for {} s", IDLE_TIME_MAX.as_secs())]
    Idle,
    #[error("the client has stopped reading its responses")]
    WriteStalled,
    #[error(transparent)]
    OverLimit(#[from] TooManyConnections),
}

/// Serves a connection until it ends or the front end stops, and then completes its requests.
pub(super) async fn run(server: Server, unauthenticated: Client, accepted: Accepted) {
    let Accepted { permit, stream, peer, config } = accepted;
    // Every wake-up polls the token, which takes a lock. A child's lock is not shared with other connections.
    let stop = server.stop.child_token();
    let opened = stop.run_until_cancelled(Box::pin(open(&server, stream, peer, &config))).await;
    let Some(Some((stream, origin, requires_signature))) = opened else { return };
    let connection = Arc::new(Connection::new(requires_signature, &unauthenticated));
    let serving = |stream: SharedStream| async move {
        // An aborted visitor counts as open until its shard has dropped it.
        let permit = permit;
        let scope = Scope { server: &server, connection: &connection, eviction_guard: &permit.eviction_guard };
        Task::new(scope, origin, unauthenticated, stream.clone()).serve(Reader::new(stream), &stop).await;
    };
    SharedStream::serve(stream, serving).await;
}

/// Performs the handshake, and logs a failure. The last value is whether requests must be signed.
async fn open(
    server: &Server,
    socket: Socket,
    peer: SocketAddr,
    listener: &ListenerConfig,
) -> Option<(Stream, Origin, bool)> {
    let local = socket.local_addr().ok()?;
    let reason = match timeout(HANDSHAKE_TIME_MAX, establish(socket, peer, listener)).await {
        Ok(Ok(Established { stream, peer, principal })) => {
            let requires_signature = principal.is_none();
            let origin = Origin {
                session: Session::new(principal.unwrap_or(Principal::Anonymous), peer.ip(), listener.name.clone()),
                client: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
                broker_group: listener.broker_group,
                store_host: store_host(server, listener, local).await,
            };
            return Some((stream, origin, requires_signature));
        }
        Ok(Err(HandshakeError::Silent)) => return None,
        Ok(Err(error)) => error.to_string(),
        // Java clients connect to every name server in advance, and send nothing.
        Err(_) => {
            tracing::debug!(%peer, "no handshake within {} s", HANDSHAKE_TIME_MAX.as_secs());
            return None;
        }
    };
    server.metrics.connections.broken.inc();
    log_rejection(PROTOCOL, &listener.name, peer, &reason);
    None
}

/// The broker's advertised address. The socket's IP address replaces a host name that this node cannot resolve.
async fn store_host(server: &Server, listener: &ListenerConfig, local: SocketAddr) -> SocketAddr {
    let nodes = server.broker.metadata().cluster().nodes;
    let own = server.broker.node_id();
    let advertised = nodes
        .iter()
        .find(|node| node.id == own)
        .and_then(|node| node.endpoint(Protocol::Remoting, &listener.name))
        .map(|endpoint| endpoint.of_broker_group(listener.broker_group));
    let Some(endpoint) = advertised else { return SocketAddr::new(local.ip().to_canonical(), local.port()) };
    server.resolve(&endpoint).await.unwrap_or(SocketAddr::new(local.ip().to_canonical(), endpoint.port))
}

/// What a connection's task borrows.
#[derive(Clone, Copy)]
struct Scope<'a> {
    server: &'a Server,
    connection: &'a Arc<Connection>,
    eviction_guard: &'a EvictionGuard,
}

struct Task<'a> {
    scope: Scope<'a>,
    /// Its principal is that of the last request.
    origin: Origin,
    /// Whether the client has yet to send a valid signature.
    is_unauthenticated: bool,
    /// Shared with other connections until this one is authenticated. With signatures, it counts for the user of the first.
    client: Client,
    output: SharedStream,
    /// Each future queues its response.
    requests: FuturesUnordered<BoxFuture<'a, ()>>,
    polls: FuturesUnordered<BoxFuture<'a, ()>>,
    /// When the last request passed authentication.
    last_seen_at: Instant,
    idle: Pin<Box<Sleep>>,
}

/// Also runs when the task is aborted.
impl Drop for Task<'_> {
    fn drop(&mut self) {
        self.scope.connection.close();
        members::disconnected(self.scope.server, self.scope.connection.id);
    }
}

impl<'a> Task<'a> {
    fn new(scope: Scope<'a>, origin: Origin, client: Client, output: SharedStream) -> Self {
        Self {
            scope,
            origin,
            is_unauthenticated: true,
            client,
            output,
            requests: FuturesUnordered::new(),
            polls: FuturesUnordered::new(),
            last_seen_at: Instant::now(),
            idle: Box::pin(sleep(IDLE_TIME_MAX)),
        }
    }

    async fn serve(mut self, mut reader: Reader<SharedStream>, stop: &CancellationToken) {
        let reading = async {
            if !self.scope.connection.requires_signature
                && let Err(error) = self.connect()
            {
                return error.into();
            }
            loop {
                if let Err(end) = self.read_request(&mut reader).await {
                    break end;
                }
            }
        };
        let ended = stop.run_until_cancelled(reading).await;
        if let Some(end) = ended {
            self.log(&end);
            self.polls.clear();
            self.scope.connection.close();
            // The group rebalances at once. Dropping the task removes a client that a pending heartbeat adds again.
            members::disconnected(self.scope.server, self.scope.connection.id);
        }
        poll_fn(|cx| {
            // A stalled write closes the outbox, and the requests continue.
            let _ = self.advance(cx);
            let is_blocked = self.scope.connection.outbox.lock().is_blocked();
            if self.is_busy() || is_blocked { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Registers the connection once it is authenticated.
    fn connect(&mut self) -> Result<(), TooManyConnections> {
        let Scope { server, connection, eviction_guard } = self.scope;
        self.client = server.broker.connect(&self.origin.session, Protocol::Remoting, server.config.connections_max)?;
        connection.outbox.lock().set_client(&self.client);
        self.is_unauthenticated = false;
        eviction_guard.protect(true);
        Ok(())
    }

    /// Reads a frame, and starts its request.
    async fn read_request(&mut self, reader: &mut Reader<SharedStream>) -> Result<(), End> {
        let Scope { server, connection, .. } = self.scope;
        advance_until(self, Self::has_room).await?;
        let Frame { mut command, form, bytes, permit } = {
            let client = self.client.clone();
            let read = pin!(read_frame(reader, &client));
            advance_during(self, read).await??
        };
        server.metrics.received_bytes.inc_by(bytes as u64);
        connection.outbox.lock().form = form;
        if command.kind == Kind::Response {
            connection.complete(command);
            return Ok(());
        }
        let is_send = api::SENDS.contains(&command.code);
        visitor::before(if is_send { Next::write(bytes, !self.is_busy()) } else { Next::Other }).await;
        server.metrics.count_request(metric_index(command.code));
        if let Err(error) = access::authenticate(server, &mut self.origin, connection.requires_signature, &mut command)
        {
            respond(server, connection, &command, api::name_server::rejection(server, &self.origin, &command, error));
            return Ok(());
        }
        self.last_seen_at = Instant::now();
        if self.is_unauthenticated
            && self.origin.session.principal != Principal::Anonymous
            && let Err(error) = self.connect()
        {
            respond(server, connection, &command, RemotingError::new(codes::SYSTEM_BUSY, error.to_string()).into());
            advance_until(self, |_| connection.outbox.lock().bytes() == 0).await?;
            return Err(error.into());
        }
        self.client.count_request(bytes);
        let bytes = bytes + REQUEST_OVERHEAD_BYTES + command.fields.len() * FIELD_OVERHEAD_BYTES;
        if api::LONG_POLLS.contains(&command.code) {
            self.start_poll(command, bytes);
            return Ok(());
        }
        let permit = match permit {
            Some(permit) => permit,
            None => {
                let client = self.client.clone();
                let admit = pin!(client.reserve(PoolKind::Requests, bytes));
                advance_during(self, admit).await?
            }
        };
        let request = self.start(command, permit);
        self.requests.push(request);
        Ok(())
    }

    fn start_poll(&mut self, command: Command, bytes: usize) {
        let Scope { server, connection, .. } = self.scope;
        let Some(permit) = self.client.try_reserve(PoolKind::LongPolls, bytes) else {
            let remark =
                "too many pulls are held: divide the queues among more consumers or nodes, or raise memory.limit_bytes";
            self.client.log_rejection(api::name(command.code).unwrap_or_default(), "SYSTEM_BUSY", remark);
            respond(server, connection, &command, RemotingError::new(codes::SYSTEM_BUSY, remark).into());
            return;
        };
        let poll = self.start(command, permit);
        self.polls.push(poll);
    }

    /// The future of the request that was just read. `FuturesUnordered` first polls futures in the order of insertion.
    fn start(&self, command: Command, reservation: Reservation) -> BoxFuture<'a, ()> {
        let server = self.scope.server;
        let connection = self.scope.connection;
        let started_at = self.last_seen_at;
        let request = Request {
            name: api::name(command.code).unwrap_or_default(),
            command,
            origin: self.origin.clone(),
            connection: Some(connection.clone()),
            client: self.client.clone(),
            hold_left: None,
        };
        let serve = async move {
            let is_long_poll = api::LONG_POLLS.contains(&request.command.code);
            let (result, latency) = request
                .client
                .trace(request.name, started_at, api::handle(server, &request))
                .long_poll(is_long_poll)
                .await;
            let response = result.unwrap_or_else(|error| {
                if error.is_unreadable {
                    report_unreadable(server, connection, &request, &error.remark);
                } else if let Some(code) = logged_code(error.code, is_long_poll) {
                    request.client.log_rejection(request.name, code, &error.remark);
                }
                error.into()
            });
            server.metrics.observe_latency(metric_index(request.command.code), latency);
            respond(server, connection, &request.command, response);
            drop(reservation);
        };
        // Once tokio's cooperative budget is used up, a channel returns Pending without taking a send. A later send
        // could then overtake it.
        unconstrained(serve).boxed()
    }

    fn is_busy(&self) -> bool {
        !self.requests.is_empty() || !self.polls.is_empty()
    }

    fn has_room(&self) -> bool {
        let outbox = self.scope.connection.outbox.lock();
        let bytes_max = if self.is_unauthenticated { UNAUTHENTICATED_UNWRITTEN_BYTES_MAX } else { UNWRITTEN_BYTES_MAX };
        self.requests.len() < REQUESTS_MAX && outbox.bytes() <= bytes_max && !outbox.is_full()
    }

    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        let Scope { server, connection, .. } = self.scope;
        connection.writer.register(cx.waker());
        let mut outbox = connection.outbox.lock();
        let before = outbox.bytes();
        let result = outbox.poll_write(cx, &mut self.output, WRITE_STALL_MAX);
        if outbox.bytes() < before {
            server.metrics.sent_bytes.inc_by((before - outbox.bytes()) as u64);
        }
        let Poll::Ready(Err(error)) = result else { return Ok(()) };
        outbox.close();
        // After a socket error, reading continues to the end of the stream, which may still hold one-way requests.
        if error.kind() == io::ErrorKind::TimedOut { Err(End::WriteStalled) } else { Ok(()) }
    }

    fn log(&self, end: &End) {
        let peer = self.origin.client;
        match end {
            End::Input(InputError::Read(ReadError::HalfFrame)) => tracing::debug!(%peer, "client disconnected"),
            End::Input(InputError::Read(ReadError::Socket(_))) | End::Idle => {
                tracing::debug!(%peer, %end, "connection closed")
            }
            End::Input(_) | End::WriteStalled | End::OverLimit(_) => {
                self.scope.server.metrics.connections.broken.inc();
                log_rejection(PROTOCOL, &self.origin.session.listener, peer, end);
            }
        }
    }
}

impl Pipeline for Task<'_> {
    type Error = End;

    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        while let Poll::Ready(Some(())) = self.requests.poll_next_unpin(cx) {}
        while let Poll::Ready(Some(())) = self.polls.poll_next_unpin(cx) {}
        self.write(cx)
    }

    /// The timer is moved only when it fires, so that a request does not touch it.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        while self.idle.poll_unpin(cx).is_ready() {
            let now = Instant::now();
            let left = IDLE_TIME_MAX.saturating_sub(now - self.last_seen_at);
            match (left.is_zero(), self.is_busy()) {
                (true, false) => return Poll::Ready(End::Idle),
                (true, true) => self.idle.as_mut().reset(now + IDLE_TIME_MAX),
                (false, _) => self.idle.as_mut().reset(now + left),
            }
        }
        Poll::Pending
    }
}

/// The name of a response code, if a person must act on it.
fn logged_code(code: i32, is_long_poll: bool) -> Option<&'static str> {
    match code {
        codes::SYSTEM_BUSY => Some("SYSTEM_BUSY"),
        codes::MESSAGE_ILLEGAL => Some("MESSAGE_ILLEGAL"),
        codes::SUBSCRIPTION_PARSE_FAILED => Some("SUBSCRIPTION_PARSE_FAILED"),
        codes::INVALID_PARAMETER => Some("INVALID_PARAMETER"),
        // The consumers of a paused group keep polling.
        codes::NO_PERMISSION if !is_long_poll => Some("NO_PERMISSION"),
        _ => None,
    }
}

/// Clients often hide such an error from their application.
fn report_unreadable(server: &Server, connection: &Connection, request: &Request, reason: &str) {
    server.metrics.unreadable_requests.inc();
    connection.unreadable_warning.call_once(|| {
        let peer = request.origin.client;
        let Command { code, language, version, .. } = &request.command;
        let language = format!("{language:.20}");
        tracing::warn!(%peer, language, version, code, reason, "cannot read a request; further ones of this connection are only counted");
    });
}

/// Counts a response, and queues it unless the request is one-way or the client would misread it.
fn respond(server: &Server, connection: &Connection, request: &Command, response: Command) {
    let code = match request.kind {
        Kind::Request if !is_withheld(request, response.code) => connection.respond(request.opaque, response),
        Kind::Request | Kind::OneWay | Kind::Response => response.code,
    };
    server.metrics.count_response(code);
}

/// The series of a request code in the metrics. Unsupported codes share the one after those of [`api::CODES`].
fn metric_index(code: i32) -> usize {
    api::CODES.iter().position(|known| *known == code).unwrap_or(api::CODES.len())
}

/// The label of a [`metric_index`].
pub(super) fn metric_label(index: usize) -> String {
    const { assert!(api::CODES.len() < crate::metrics::REQUEST_SERIES_MAX) };
    api::CODES.get(index).and_then(|code| api::name(*code)).unwrap_or("UNSUPPORTED").to_owned()
}
