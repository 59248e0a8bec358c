//! The start and the stop of test nodes.

use std::ops::Deref;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use duolog_broker::{Broker, Settings};
use duolog_bucket::Bucket;
use duolog_commit_log::{HookedDisk, RealDisk};
use duolog_local_cluster::PortBlock;
use duolog_replication::ClusterOptions;
use duolog_replication::admin::TopologyChange;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use crate::config::{cluster_options, free_addresses, settings};
use crate::{DATA_GROUP, TIMEOUT, TestDisk, move_group, until, wait_for_rest};

/// Changes the configuration of a node before its start.
type Configure<'a> = &'a dyn Fn(&mut Settings, &mut ClusterOptions);

/// A broker in a temporary directory. Dropping it kills the broker.
pub struct TestNode {
    pub broker: Broker,
    pub disk: Arc<TestDisk>,
    runtime: Option<Runtime>,
    _dir: TempDir,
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
            Self::launch(Some(ports.clone()), bucket_dir.clone(), &|settings, options| {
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
        Self::launch(Some(ports), temporary_dir().into(), &|settings, options| {
            options.nodes.clone_from(&addresses);
            configure(settings, options);
        })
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
        options.bucket = Some(Bucket::directory(bucket_dir.path()).expect("a bucket"));
        configure(&mut settings, &mut options);
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let broker = off_runtime(|| Broker::start(settings, options, runtime.handle())).expect("the broker starts");
        Self { broker, disk, runtime: Some(runtime), _dir: dir, bucket_dir, _ports: ports }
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

    /// Runs a future on the node's runtime, and returns its output.
    pub fn run<T: Send>(&self, future: impl Future<Output = T> + Send) -> T {
        let mut output = None;
        self.run_boxed(Box::pin(async { output = Some(future.await) }));
        output.expect("the future has completed")
    }

    fn run_boxed(&self, future: Pin<Box<dyn Future<Output = ()> + Send + '_>>) {
        off_runtime(|| self.runtime.as_ref().expect("the node runs").block_on(future));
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
        let failure = self.fatal().borrow().clone();
        self.disk.release_flushes();
        off_runtime(|| {
            self.runtime = None;
            duolog_replication::testing::kill(self.broker.replication());
        });
        assert!(failure.is_none() || std::thread::panicking(), "the node failed: {failure:?}");
    }
}

/// Runs blocking code on another thread, because tokio rejects it on the thread of an async test.
fn off_runtime<T: Send>(job: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(job).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn temporary_dir() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}
