//! A cluster of real processes in a directory of its own.

use duolog_admin_api::Balance;
use duolog_local_cluster::{PortBlock, wait_ready};
use tempfile::TempDir;

use super::node::Node;
use super::{LIMIT, show, wait_for_some};

/// Settings shared by the nodes of a cluster.
pub struct Layout {
    pub nodes: u64,
    pub broker_groups: u32,
    /// Further tables of every `node.toml`.
    pub tables: &'static str,
}

pub struct Cluster {
    nodes: Vec<Node>,
    /// The members may still call their ports, so no other test may get them.
    former: Vec<Node>,
    layout: Layout,
    dir: TempDir,
}

impl Cluster {
    /// Nodes 0.. of the layout, all of them down.
    pub fn down(layout: Layout) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Self { nodes: Vec::new(), former: Vec::new(), layout, dir };
        cluster.create(&Vec::from_iter(0..cluster.layout.nodes), &[]);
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
        self.create(&[id], others);
    }

    /// An additional stopped node that lists only itself, and joins through the node `via`.
    pub fn add_joining(&mut self, id: u64, via: u64) {
        self.create(&[id], &[]);
        let keys = serde_json::json!({ "join": [self.node(via).grpc_address()] });
        self.node_mut(id).extend_config(keys);
        self.node(id).configure(self.layout.tables);
    }

    /// The balancer's report, from the first node that has one.
    pub fn balance(&self) -> Option<Balance> {
        self.started().iter().find_map(|id| serde_json::from_str(&self.node(*id).get("/api/v1/balancer")?.1).ok())
    }

    /// Waits until the cluster has this many members, all of them respond, and no replica needs to move.
    pub fn wait_balanced(&self, nodes: usize) -> Balance {
        wait_for_some("the balancer comes to rest", || {
            let balance = self.balance()?;
            let all_respond = balance.nodes.iter().all(|node| node.silent_ms.is_none() && node.stored_bytes.is_some());
            (balance.nodes.len() == nodes && all_respond && balance.is_at_rest()).then_some(balance)
        })
    }

    /// Stops these nodes and gives them new ports. Only their own configs are updated.
    pub fn change_ports(&mut self, ids: &[u64]) {
        for id in ids {
            assert!(self.node_mut(*id).terminate().success());
        }
        self.former.extend(self.nodes.extract_if(.., |node| ids.contains(&node.id)));
        self.create(ids, &Vec::from_iter(self.nodes.iter().map(|node| node.id)));
    }

    /// Adds stopped nodes on new ports. They list each other and `others`.
    fn create(&mut self, ids: &[u64], others: &[u64]) {
        // A test may add one broker group.
        let groups = u8::try_from(self.layout.broker_groups + 1).expect("a valid number of broker groups");
        let blocks: Vec<_> = ids.iter().map(|id| (*id, PortBlock::reserve_for(groups).expect("free ports"))).collect();
        let mut members: Vec<_> = others.iter().map(|id| (*id, self.node(*id).ports)).collect();
        members.extend(blocks.iter().map(|(id, block)| (*id, block.ports())));
        for (id, block) in blocks {
            self.nodes.push(Node::new(self.dir.path(), &self.layout, id, block, &members));
        }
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
        wait_ready(LIMIT, || Ok(self.nodes.iter_mut().map(|node| node.status()).collect())).unwrap();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().filter(|_| std::thread::panicking()) {
            show(&format!("--- {}", node.status().log_tail()));
        }
        for node in self.nodes.iter().filter(|_| !std::thread::panicking()) {
            super::assert_no_debug_format(&node.output());
        }
    }
}
