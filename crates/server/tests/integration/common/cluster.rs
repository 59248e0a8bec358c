//! A cluster of real processes in a directory of its own.

use std::fmt::Write;
use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use super::node::{Node, Ports};
use super::{show, wait_for};

/// Below the kernel's ephemeral ports (from 32768), so that no client's connection takes the port of a node that is down,
/// and away from `cargo xtask up` and from the chaos runner.
const PORT_BASE: u16 = 24_000;
const PORTS: u16 = 8_000;
/// The remoting ports of a node, and so the most broker groups of a layout.
const REMOTING_PORTS: u16 = 8;
const READY_LIMIT: Duration = Duration::from_secs(60);

/// Settings shared by the nodes of a cluster.
pub struct Layout {
    pub nodes: u64,
    pub broker_groups: u32,
    /// Tables at the end of every `node.toml`.
    pub tables: &'static str,
}

pub struct Cluster {
    nodes: Vec<Node>,
    layout: Layout,
    dir: TempDir,
}

impl Cluster {
    /// Nodes 0.. of the layout, all of them down.
    pub fn down(layout: Layout) -> Self {
        assert!(layout.broker_groups <= u32::from(REMOTING_PORTS), "raise REMOTING_PORTS");
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Self { nodes: Vec::new(), layout, dir };
        let listed: Vec<(u64, Ports)> = (0..cluster.layout.nodes).map(|id| (id, free_ports())).collect();
        for (id, ports) in &listed {
            let node = cluster.make(*id, *ports, &listed);
            cluster.nodes.push(node);
        }
        cluster
    }

    /// Nodes 0.. of the layout, all of them ready.
    pub fn start(layout: Layout) -> Self {
        let mut cluster = Self::down(layout);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        cluster
    }

    /// An additional stopped node that lists itself and `others`.
    pub fn add(&mut self, id: u64, others: &[u64]) {
        let ports = free_ports();
        let mut listed: Vec<(u64, Ports)> = others.iter().map(|id| (*id, self.node(*id).ports)).collect();
        listed.push((id, ports));
        let node = self.make(id, ports, &listed);
        self.nodes.push(node);
    }

    /// Stops these nodes and gives them new ports. Only their own configs are updated.
    pub fn change_ports(&mut self, ids: &[u64]) {
        let ports = |node: &Node| (node.id, if ids.contains(&node.id) { free_ports() } else { node.ports });
        let listed: Vec<(u64, Ports)> = self.nodes.iter().map(ports).collect();
        for (id, ports) in listed.iter().filter(|(id, _)| ids.contains(id)) {
            assert!(self.node_mut(*id).terminate().success());
            *self.node_mut(*id) = self.make(*id, *ports, &listed);
        }
    }

    fn make(&self, id: u64, ports: Ports, listed: &[(u64, Ports)]) -> Node {
        let dir = self.dir.path().join(format!("node-{id}"));
        let mut base = format!(
            "cluster_name = \"test\"\nnode_id = {id}\ndata_dir = {:?}\nbroker_groups = {}\nboot_id_path = {:?}\nbackup_dir = {:?}\n\
             [listen]\nkafka = \"127.0.0.1:{}\"\nrocketmq = \"127.0.0.1:{}\"\nremoting = \"127.0.0.1:{}\"\nhttp = \"127.0.0.1:{}\"\ngrpc = \"127.0.0.1:{}\"\n",
            dir.join("data"),
            self.layout.broker_groups,
            dir.join("boot_id"),
            std::env::temp_dir(),
            ports.kafka,
            ports.rocketmq,
            ports.remoting,
            ports.http,
            ports.grpc,
        );
        for (id, Ports { kafka, rocketmq, remoting, http, grpc }) in listed {
            write!(
                base,
                "[[nodes]]\nid = {id}\nhost = \"127.0.0.1\"\nkafka_port = {kafka}\nrocketmq_port = {rocketmq}\nremoting_port = {remoting}\nhttp_port = {http}\ngrpc_port = {grpc}\n"
            )
            .expect("a string takes everything");
        }
        Node::new(id, ports, dir, base, self.layout.tables)
    }

    /// Ids of the nodes that the test has started and not stopped.
    pub fn started(&self) -> Vec<u64> {
        self.nodes.iter().filter(|node| node.has_started()).map(|node| node.id).collect()
    }

    pub fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("a node of the cluster")
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("a node of the cluster")
    }

    /// Waits until every running node is ready. Fails early if one exits.
    pub fn wait_ready(&mut self) {
        let nodes = &mut self.nodes;
        wait_for("every running node answers /health with 200", READY_LIMIT, || {
            nodes.iter_mut().all(|node| {
                let started = node.has_started();
                assert!(!started || node.is_running(), "node {} exited unexpectedly", node.id);
                !started || node.is_healthy()
            })
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter().filter(|_| std::thread::panicking()) {
            let output = node.output();
            let lines: Vec<&str> = output.lines().collect();
            show(&format!("--- node {}\n{}", node.id, lines[lines.len().saturating_sub(30)..].join("\n")));
        }
    }
}

/// Returns free ports for a node. They are unique within this process.
pub fn free_ports() -> Ports {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Test processes may run concurrently.
    let first = (std::process::id() % 125) as u16 * 64;
    let next = |count: u16| loop {
        let port = PORT_BASE + (first + NEXT.fetch_add(count, Ordering::Relaxed) % PORTS) % PORTS;
        if (port..port + count).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return port;
        }
    };
    Ports { kafka: next(1), rocketmq: next(1), remoting: next(REMOTING_PORTS), http: next(1), grpc: next(1) }
}
