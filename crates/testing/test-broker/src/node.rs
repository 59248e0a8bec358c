//! The start and the stop of test nodes.

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use duolog_broker::{Broker, Settings};
use duolog_cluster::ClusterOptions;
use duolog_cluster::admin::TopologyChange;
use duolog_cluster::testing::Hooks;
use duolog_commit_log::{HookedDisk, RealDisk};
use duolog_local_cluster::PortBlock;
use duolog_simulator::{Executor, directory_bucket, is_virtual, links};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;

use crate::config::{cluster_options, free_addresses, next_host, settings};
use crate::{DATA_GROUP, TIMEOUT, TestDisk, move_group, until, wait_for_rest};

/// Changes the configuration of a node before its start.
type Configure<'a> = &'a dyn Fn(&mut Settings, &mut ClusterOptions);

/// A broker in a temporary directory. Dropping it kills the broker.
pub struct TestNode {
    pub broker: Broker,
    pub disk: Arc<TestDisk>,
    /// `None` only during the drop.
    runtime: Option<Executor>,
    dir: TempDir,
    bucket_dir: Arc<TempDir>,
    _ports: Option<Arc<PortBlock>>,
}

impl TestNode {
    /// Starts a single node with [`settings`] and [`cluster_options`].
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&|_, _| {})
    }

    /// Starts a single node, and waits until it serves clients.
    pub fn start_with(configure: Configure<'_>) -> Self {
        let node = Self::launch(None, temporary_dir().into(), configure);
        node.wait_until_serving();
        node
    }

    /// Starts a cluster of up to six nodes with a paused balancer, and waits until the preferred leaders lead. With one data
    /// group, node 0 leads every partition and coordinates every consumer group. With more, node `g % 3` of three leads
    /// broker group `g`.
    pub fn cluster<const N: usize>(configure: Configure<'_>) -> [Self; N] {
        let (addresses, ports) = free_addresses(N);
        let bucket_dir = Arc::new(temporary_dir());
        let nodes: [Self; N] = std::array::from_fn(|id| {
            Self::launch(ports.clone(), bucket_dir.clone(), &|settings, options| {
                (options.node_id, options.nodes) = (addresses[id].id, addresses.clone());
                options.grpc_listen.set_port(addresses[id].grpc_port);
                configure(settings, options);
            })
        });
        let first = &nodes[0];
        until("the cluster has formed", || {
            // At first, all nodes vote in the system group.
            let topology = first.replication().topology();
            topology.version > 0
                && topology.groups.values().all(|group| group.target().len() == topology.replica_count())
        });
        first.change_topology(TopologyChange::Configure {
            is_paused: Some(true),
            throttle_bytes_per_second: None,
            replace_after_ms: None,
        });
        wait_for_rest(&nodes);
        if first.replication().topology().data_groups().count() == 1 {
            move_group(&nodes, DATA_GROUP.0, &Vec::from_iter(0..first.replication().topology().replica_count() as u64));
        }
        nodes
    }

    /// Starts node 0 of a cluster whose other nodes never start. It knows no leader and no coordinator, and its topics,
    /// users and ACLs never finish loading.
    pub fn isolated(configure: Configure<'_>) -> Self {
        let (addresses, ports) = free_addresses(3);
        Self::launch(ports, temporary_dir().into(), &|settings, options| {
            options.nodes.clone_from(&addresses);
            configure(settings, options);
        })
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        self.dir.path()
    }

    /// The directory of the default bucket, which the nodes of a cluster share.
    #[must_use]
    pub fn bucket_dir(&self) -> &Path {
        self.bucket_dir.path()
    }

    fn launch(ports: Option<Arc<PortBlock>>, bucket_dir: Arc<TempDir>, configure: Configure<'_>) -> Self {
        // The nodes of all concurrent tests share the limit of one process.
        let maximum = getrlimit(Resource::Nofile).maximum;
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let (dir, disk) = (temporary_dir(), Arc::new(TestDisk::default()));
        let (mut settings, mut options) = (settings(), cluster_options(dir.path()));
        options.disk = Arc::new(HookedDisk::new(Arc::new(RealDisk), disk.clone()));
        if is_virtual() {
            options.log.driver = disk.timing.driver();
        }
        options.bucket = Some(directory_bucket(bucket_dir.path()));
        configure(&mut settings, &mut options);
        let (broker, runtime) = start_broker(settings, options);
        Self { broker, disk, runtime: Some(runtime), dir, bucket_dir, _ports: ports }
    }

    pub(crate) fn wait_until_serving(&self) {
        until("the node serves clients", || {
            let mut groups = self.replication().groups();
            // The end of a group's founding is a log entry, and tests count entries.
            self.is_ready()
                && self.replication().topology().groups.values().all(|group| group.founders.is_empty())
                && self.metadata().cluster().nodes.iter().all(|node| self.metadata().is_reachable(node.id))
                && groups.all(|group| {
                    let leadership = group.current_leadership();
                    !leadership.is_self || group.lease_is_valid(leadership.term)
                })
        });
        self.run(self.wait_until_loaded(TIMEOUT));
    }

    /// Starts or stops dropping all data between two nodes. Clients still reach both.
    pub fn set_cut(&self, other: &Self, is_cut: bool) {
        let [own, other] = [self, other].map(|node| node.runtime().process().host());
        links().set_dropping(own, other, is_cut);
        links().set_dropping(other, own, is_cut);
    }

    /// Runs a future on the node's runtime, and returns its output.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime().block_on(future)
    }

    #[must_use]
    pub fn runtime(&self) -> &Executor {
        self.runtime.as_ref().expect("the node runs")
    }
}

impl Deref for TestNode {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.broker
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let failure = self.fatal().borrow().clone().or(self.replication().tasks().stopped().pop());
        self.runtime = None;
        duolog_cluster::testing::kill(self.broker.replication());
        assert!(failure.is_none() || std::thread::panicking(), "the node failed: {failure:?}");
    }
}

/// Starts a broker with an executor of its own, and does not wait until it serves.
#[must_use]
pub fn start_broker(settings: Settings, options: ClusterOptions) -> (Broker, Executor) {
    let host = next_host();
    let runtime = Executor::start(host);
    let broker = if is_virtual() {
        let hooks = Hooks { network: links().network(host), skip_founding_delay: true, ..Hooks::default() };
        runtime.block_on(Broker::start_here(settings, options, hooks))
    } else {
        Broker::start(settings, options, runtime.handle())
    };
    (broker.expect("the broker starts"), runtime)
}

fn temporary_dir() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}
