//! One end of a simulated connection.

use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use duolog_net::SimulatedSocket;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::state::{CLIENT_HOST, End, EndId, State, other, wake};
use crate::interpose::now;

pub(super) struct SimSocket {
    pub state: Arc<Mutex<State>>,
    pub id: EndId,
    pub address: SocketAddr,
}

impl SimSocket {
    /// Returns this end once its first segment has arrived.
    fn poll_readable<'a>(&self, state: &'a mut State, context: &Context<'_>) -> Poll<io::Result<&'a mut End>> {
        let Some(end) = state.ends.get_mut(&self.id) else {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        };
        let is_held = state.links.get(&(end.peer, end.host)).is_some_and(|link| link.is_held);
        if is_held || end.inbox.front().is_none_or(|(arrival, _)| *arrival > now()) {
            end.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(end))
    }

    /// The bytes that fit into the window. A writer learns of a closed peer only when the end of its stream has arrived.
    fn free_bytes(&self, state: &State) -> io::Result<usize> {
        let end = state.ends.get(&self.id).ok_or(ErrorKind::ConnectionReset)?;
        if let Some(receiver) = state.ends.get(&other(self.id)) {
            let window_bytes = state.link(end.host, end.peer).window_bytes.unwrap_or(state.window_bytes);
            return Ok(window_bytes.saturating_sub(receiver.inbox_bytes));
        }
        let has_ended = end.inbox.back().is_some_and(|(arrival, segment)| segment.is_empty() && *arrival <= now());
        if has_ended && !state.link(end.peer, end.host).is_held {
            Err(ErrorKind::BrokenPipe.into())
        } else {
            Ok(state.window_bytes)
        }
    }
}

impl SimulatedSocket for SimSocket {
    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn poll_peek(&self, context: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        self.poll_readable(&mut self.state.lock(), context).map_ok(|end| end.inbox[0].1.first().copied())
    }
}

impl AsyncRead for SimSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        let end = ready!(self.poll_readable(&mut state, context))?;
        while let Some((_, segment)) = end.inbox.front_mut().filter(|(arrival, _)| *arrival <= now()) {
            let count = segment.len().min(buffer.remaining());
            if count == 0 {
                break;
            }
            buffer.put_slice(&segment[..count]);
            segment.advance(count);
            end.inbox_bytes -= count;
            if segment.is_empty() {
                end.inbox.pop_front();
            }
        }
        state.ends.entry(other(self.id)).and_modify(|sender| wake(&mut sender.writer));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        let free_bytes = self.free_bytes(&state)?;
        let end = state.ends.get_mut(&self.id).expect("it is open");
        if free_bytes == 0 {
            end.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let mut segment = Vec::new();
        for piece in pieces {
            segment.extend_from_slice(&piece[..piece.len().min(free_bytes - segment.len())]);
        }
        let (count, hosts) = (segment.len(), [end.host, end.peer]);
        if !hosts.contains(&CLIENT_HOST) {
            let sent = state.traffic.entry(hosts[0]).or_default();
            sent.bytes += count as u64;
            sent.writes += 1;
        }
        if count > 0 {
            state.send(self.id, segment.into());
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.state.lock().send(self.id, Bytes::new());
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        self.state.lock().close(self.id);
    }
}
