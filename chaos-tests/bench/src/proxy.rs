//! A TCP proxy that delays bytes, in front of a node or an S3 server. It also counts S3 requests.
//!
//! It uses threads, because tokio's timer rounds up to milliseconds.
//! It does not parse HTTP. An S3 client waits for each response, so a request begins with a read.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const CHUNK_BYTES: usize = 256 << 10;
/// Chunks in flight per connection and direction. Beyond this, the sender's buffers fill.
const CHUNKS_MAX: usize = 1_024;

/// The time that a byte spends in the proxy.
#[derive(Clone, Copy)]
pub struct Delay {
    pub to_server: Duration,
    pub to_client: Duration,
}

/// What the clients have sent.
#[derive(Clone, Copy, Default)]
pub struct Sent {
    pub writes: u32,
    pub reads: u32,
    /// With the headers.
    pub bytes: u64,
}

/// It listens until the process exits.
pub struct Proxy {
    pub address: SocketAddr,
    sent: Arc<Mutex<Sent>>,
}

impl Proxy {
    pub fn start(server: SocketAddr, delay: Delay) -> io::Result<Proxy> {
        let (listener, sent) = (TcpListener::bind("127.0.0.1:0")?, Arc::<Mutex<Sent>>::default());
        let proxy = Proxy { address: listener.local_addr()?, sent: sent.clone() };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let sent = sent.clone();
                thread::spawn(move || serve(&client, &TcpStream::connect(server)?, delay, &sent));
            }
        });
        Ok(proxy)
    }

    /// Returns the counts since the last call.
    pub fn take(&self) -> Sent {
        std::mem::take(&mut *self.sent.lock())
    }
}

fn serve(client: &TcpStream, server: &TcpStream, delay: Delay, sent: &Mutex<Sent>) -> io::Result<()> {
    thread::scope(|scope| {
        scope.spawn(|| forward(server, client, delay.to_client, |_| {}));
        forward(client, server, delay.to_server, |bytes| {
            let mut sent = sent.lock();
            sent.writes += u32::from(bytes.starts_with(b"PUT /"));
            sent.reads += u32::from(bytes.starts_with(b"GET /"));
            sent.bytes += bytes.len() as u64;
        })
    })
}

/// Reading continues while earlier chunks wait, so their delays overlap as on a network.
fn forward(mut from: &TcpStream, mut to: &TcpStream, delay: Duration, inspect: impl Fn(&[u8])) -> io::Result<()> {
    to.set_nodelay(true)?;
    let result = thread::scope(|scope| -> io::Result<()> {
        let (in_flight, chunks) = mpsc::sync_channel(CHUNKS_MAX);
        scope.spawn(move || write_when_due(chunks, to));
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let (due, bytes) = (Instant::now() + delay, &buffer[..length]);
            inspect(bytes);
            if delay.is_zero() {
                to.write_all(bytes)?;
            } else if in_flight.send((due, bytes.to_vec())).is_err() {
                break;
            }
        }
        Ok(())
    });
    result.and(to.shutdown(Shutdown::Both))
}

fn write_when_due(chunks: mpsc::Receiver<(Instant, Vec<u8>)>, mut to: &TcpStream) -> io::Result<()> {
    // By default, Linux extends a sleep by up to 50 µs.
    const SLACK_NS: libc::c_ulong = 1;
    // SAFETY: this option takes one integer, and affects only the calling thread.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, SLACK_NS) };
    for (due, bytes) in chunks {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&bytes)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_are_delayed_and_a_close_follows_the_bytes() -> io::Result<()> {
        let (listener, one_way) = (TcpListener::bind("127.0.0.1:0")?, Duration::from_millis(20));
        let proxy = Proxy::start(listener.local_addr()?, Delay { to_server: one_way, to_client: one_way })?;
        let mut client = TcpStream::connect(proxy.address)?;
        let (mut server, _) = listener.accept()?;
        let (begin, mut request) = (Instant::now(), [0; 4]);
        client.write_all(b"ping")?;
        server.read_exact(&mut request)?;
        server.write_all(&request)?;
        drop(server);
        assert_eq!(io::read_to_string(client)?, "ping");
        assert!(begin.elapsed() >= 2 * one_way);
        Ok(())
    }
}
