//! One proxy per ordered pair of nodes, for one-way network partitions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The link from `from` to `to`.
struct Link {
    port: u16,
    is_cut: watch::Sender<bool>,
    is_silent: watch::Sender<bool>,
    delay: watch::Sender<Duration>,
    /// Attempts to connect while it was cut.
    rejected_count: watch::Sender<u64>,
    /// Each open connection holds one reference.
    open: Arc<()>,
}

/// All links, by (from, to).
#[derive(Clone)]
pub struct Links(Arc<BTreeMap<(u64, u64), Arc<Link>>>);

impl Links {
    /// Opens links between all nodes that listen at `ports`.
    pub fn open(runtime: &Runtime, ports: &BTreeMap<u64, u16>) -> Self {
        let mut links = BTreeMap::new();
        for from in ports.keys() {
            for (to, target) in ports {
                let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
                let link = Arc::new(Link {
                    port: listener.local_addr().unwrap().port(),
                    is_cut: watch::channel(false).0,
                    is_silent: watch::channel(false).0,
                    delay: watch::channel(Duration::ZERO).0,
                    rejected_count: watch::channel(0).0,
                    open: Arc::new(()),
                });
                let target = SocketAddr::from(([127, 0, 0, 1], *target));
                runtime.spawn(serve(listener, target, link.clone()));
                links.insert((*from, *to), link);
            }
        }
        Self(Arc::new(links))
    }

    pub fn port(&self, from: u64, to: u64) -> u16 {
        self.0[&(from, to)].port
    }

    /// Cuts the link from `from` to `to`. In-flight requests have failed when this returns.
    pub fn cut(&self, from: u64, to: u64) {
        let link = &self.0[&(from, to)];
        link.is_cut.send_replace(true);
        while Arc::weak_count(&link.open) > 0 {
            std::thread::yield_now();
        }
    }

    /// Silently drops all traffic on the connections from `from` to `to`.
    pub fn silence(&self, from: u64, to: u64) {
        self.0[&(from, to)].is_silent.send_replace(true);
    }

    /// Adds this one-way latency to all new connections.
    pub fn part(&self, delay: Duration) {
        for link in self.0.values() {
            link.delay.send_replace(delay);
        }
    }

    pub fn repair_link(&self, from: u64, to: u64) {
        self.0[&(from, to)].is_cut.send_replace(false);
    }

    /// Cuts all links of a node, in both directions.
    pub fn isolate(&self, node: u64) {
        self.each_link_of(node, Self::cut);
    }

    pub fn rejoin(&self, node: u64) {
        self.each_link_of(node, Self::repair_link);
    }

    fn each_link_of(&self, node: u64, change: fn(&Self, u64, u64)) {
        let pairs = self.0.keys().filter(|(from, to)| from != to && (*from == node || *to == node));
        pairs.for_each(|(from, to)| change(self, *from, *to));
    }

    /// Attempts of `from` to connect to `to` while the link was cut.
    pub fn rejected_count(&self, from: u64, to: u64) -> watch::Receiver<u64> {
        self.0[&(from, to)].rejected_count.subscribe()
    }
}

async fn serve(listener: TcpListener, target: SocketAddr, link: Arc<Link>) {
    loop {
        let Ok((mut near, _)) = listener.accept().await else { return };
        // Taken before the check, so that a concurrent cut sees it.
        let held = Arc::downgrade(&link.open);
        if *link.is_cut.borrow() {
            link.rejected_count.send_modify(|count| *count += 1);
            continue;
        }
        let mut is_cut = link.is_cut.subscribe();
        let (mut is_silent, delay) = (link.is_silent.subscribe(), *link.delay.borrow());
        tokio::spawn(async move {
            let _held = held;
            let Ok(mut far) = TcpStream::connect(target).await else { return };
            near.set_nodelay(true).unwrap();
            far.set_nodelay(true).unwrap();
            tokio::select! {
                biased;
                () = async { drop(is_silent.wait_for(|is_silent| *is_silent).await) } => {}
                () = copy(&mut near, &mut far, delay) => return,
                _ = is_cut.wait_for(|is_cut| *is_cut) => return,
            }
            // A silent connection stays open until the link is cut, or the test ends.
            let _ = is_cut.wait_for(|is_cut| *is_cut).await;
        });
    }
}

/// Copies in both directions until either side ends.
async fn copy(near: &mut TcpStream, far: &mut TcpStream, delay: Duration) {
    if delay.is_zero() {
        let _ = copy_bidirectional(near, far).await;
        return;
    }
    let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
    tokio::select! {
        () = copy_one_way(from_near, to_far, delay) => {}
        () = copy_one_way(from_far, to_near, delay) => {}
    }
}

async fn copy_one_way(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (on_its_way, mut arrives) = mpsc::unbounded_channel();
    let send = async move {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            let _ = on_its_way.send((Instant::now() + delay, bytes[..count].to_vec()));
        }
    };
    let receive = async move {
        while let Some((at, bytes)) = arrives.recv().await {
            sleep_until(at).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(send, receive);
}
