//! A proxy in front of an S3 server, which counts and delays requests.
//!
//! It does not parse HTTP. The client waits for each response, so a request begins with a read.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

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
    pub fn start(server: SocketAddr, delay: Duration) -> io::Result<Proxy> {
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

fn serve(client: &TcpStream, server: &TcpStream, delay: Duration, sent: &Mutex<Sent>) -> io::Result<()> {
    thread::scope(|scope| {
        scope.spawn(|| forward(server, client, |_| {}));
        forward(client, server, |bytes| {
            let [is_write, is_read] = [b"PUT /", b"GET /"].map(|start| bytes.starts_with(start));
            if is_write || is_read {
                thread::sleep(delay);
            }
            let mut sent = sent.lock();
            sent.writes += u32::from(is_write);
            sent.reads += u32::from(is_read);
            sent.bytes += bytes.len() as u64;
        })
    })
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, inspect: impl Fn(&[u8])) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; 256 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        inspect(&buffer[..length]);
        to.write_all(&buffer[..length])?;
    }
    to.shutdown(Shutdown::Both)
}
