//! A node of the simulated cluster: its persistent storage, and its broker while it runs.

use std::collections::BTreeSet;
use std::fs;
use std::future::Future;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::CoordinatorConfig;
use duolog_broker::resources::{Limits, PoolKind};
use duolog_broker::{Broker, Settings};
use duolog_cluster::testing::{Hooks, InjectedBugs};
use duolog_cluster::{ClusterOptions, NodeAddress};
use duolog_commit_log::{LogOptions, SimDisk};
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::cleaning::CleanerOptions;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_raft::types::raft_times::RaftTimes;
use duolog_simulator::{DiskTiming, Links, Random, host};
use duolog_state::tables::MemoryTables;
use duolog_types::{BrokerGroupId, NodeId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::bucket::{BucketSetup, SimBucket};
use crate::cold_files::{ColdFiles, WatchedDisk};
use crate::front_ends;
use crate::injected_bug::InjectedBug;
use crate::load_profile::LoadProfile;
use crate::store::SimStore;

const GRPC_PORT: u16 = 7_070;
/// With fewer free bytes a node rejects records. The logs of all broker groups preallocate from this reserve.
pub const DISK_FREE_BYTES_MIN: u64 = 16 << 20;
/// Initial number of nodes.
pub const NODES: u32 = 3;
/// The nodes of a link's source. No other node has such an id.
const SOURCE_NODES: Range<u32> = 100..100 + NODES;
const RACKS: u32 = 3;
/// The defaults of the server.
const TIMES: RaftTimes =
    RaftTimes { heartbeat_interval_ms: 50, election_timeout_min_ms: 250, election_timeout_max_ms: 400 };
/// A follower with these times promises less than the default lease.
const SHORT_TIMES: RaftTimes = RaftTimes { election_timeout_min_ms: 160, election_timeout_max_ms: 300, ..TIMES };

/// What all nodes of a cluster have in common.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    /// The initial broker groups, the system group included.
    pub broker_groups: u32,
    pub has_racks: bool,
    /// Whether two of three nodes have shorter election timeouts.
    pub has_mixed_times: bool,
    /// Whether new nodes join without the operator.
    pub auto_join: bool,
    /// `None` in a seed without a bucket.
    pub bucket: Option<BucketSetup>,
    /// The memory pools of each node.
    pub limits: Limits,
    /// Whether the seed overloads a topic. Every node then has a small window, and so a small queue.
    pub has_overload: bool,
    pub profile: LoadProfile,
    pub bug: Option<InjectedBug>,
    /// `None` in a seed without a cluster link.
    pub link_role: Option<LinkRole>,
}

impl Setup {
    pub fn founders(self) -> Range<u32> {
        if self.link_role == Some(LinkRole::Source) { SOURCE_NODES } else { 0..NODES }
    }
}

/// A cluster's side of a cluster link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkRole {
    Source,
    Target,
}

/// A node's membership status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipStatus {
    /// It was never started.
    Absent,
    /// It is a member or is waiting to join. It may be down.
    Present,
    /// It is being removed, and must then exit by itself.
    Leaving,
    /// It never restarts.
    Gone,
}

/// A node, across restarts.
pub struct SimNode {
    pub id: u32,
    pub setup: Setup,
    pub bucket: Arc<Mutex<SimBucket>>,
    /// The id of the restored cluster that consists of this node.
    restore: Mutex<Option<String>>,
    pub cold_files: Arc<Mutex<ColdFiles>>,
    membership: Mutex<MembershipStatus>,
    /// The members through which it joins. Empty for a founder.
    join: Mutex<Vec<u32>>,
    /// The storage that an empty one has replaced.
    former: Mutex<Option<Storage>>,
    storage: Mutex<Storage>,
    random: Mutex<Random>,
    boots: Mutex<u32>,
    life: Mutex<Option<NodeProcess>>,
    links: Links,
    timing: DiskTiming,
    end: Mutex<Option<End>>,
    expected: Mutex<Expected>,
    violations: Mutex<Vec<String>>,
}

/// A node's persistent storage.
#[derive(Clone)]
pub struct Storage {
    /// Small files, which are always durable.
    dir: PathBuf,
    disk: SimDisk,
    store: SimStore,
}

impl Storage {
    /// The broker groups that have a directory, ascending.
    fn groups(&self) -> BTreeSet<BrokerGroupId> {
        let entries = fs::read_dir(self.dir.join("data/groups")).into_iter().flatten();
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok().map(BrokerGroupId)).collect()
    }

    fn group_dir(&self, group: BrokerGroupId) -> PathBuf {
        self.dir.join("data/groups").join(group.to_string())
    }

    fn state_dir(&self, group: BrokerGroupId) -> PathBuf {
        self.group_dir(group).join("state")
    }
}

/// How a node exited.
#[derive(Debug, Clone)]
pub enum End {
    /// After a requested shutdown.
    Stopped,
    Failed {
        reason: String,
        is_expected: bool,
    },
}

/// Part of the exit reason of a removed node.
pub const REMOVED: &str = "was removed from the cluster";
/// The same for a node that was lost before a rebuild.
pub const FENCED: &str = "was declared lost";

/// The faults for which a node may exit.
#[derive(Debug, Clone, Copy, Default)]
struct Expected {
    /// Its disk fails.
    disk: bool,
    /// Its disk is corrupt. The exit reason must say so.
    corruption: bool,
    /// It has got a superseded or an older disk. The exit reason must say so.
    outdated: bool,
}

impl Expected {
    fn covers(self, reason: &str) -> bool {
        self.disk
            || self.corruption && reason.contains("corrupt")
            || self.outdated && reason.contains("went back in time")
    }
}

/// The running process of a node.
#[derive(Clone)]
struct NodeProcess {
    broker: Broker,
    runtime: Handle,
    front_ends: front_ends::Running,
    cluster_links: Option<duolog_link::Links>,
}

/// How a node goes down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed: written data survives.
    Kill,
    /// The machine loses power: unflushed data may be lost.
    PowerLoss,
}

pub fn node_id(node: u32) -> NodeId {
    NodeId(node.into())
}

fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() { copy_dir(&from, &to) } else { fs::copy(from, to).map(drop) }
    })
}

pub fn address(id: u32) -> NodeAddress {
    let endpoints = front_ends::endpoints(&host(id));
    NodeAddress { id: node_id(id), host: host(id), grpc_port: GRPC_PORT, endpoints }
}

impl Storage {
    fn new(dir: PathBuf, random: &mut Random, setup: Setup) -> Self {
        fs::create_dir_all(&dir).expect("a directory of this simulation");
        Self { dir, disk: SimDisk::new(), store: SimStore::new(random.fork(), setup.bug, setup.link_role) }
    }
}

impl SimNode {
    pub fn new(
        id: u32,
        home: &Path,
        mut random: Random,
        links: Links,
        bucket: Arc<Mutex<SimBucket>>,
        setup: Setup,
    ) -> Self {
        let storage = Storage::new(home.join(host(id)), &mut random, setup);
        let node = Self {
            id,
            bucket,
            restore: Mutex::default(),
            cold_files: Arc::default(),
            membership: Mutex::new(if setup.founders().contains(&id) {
                MembershipStatus::Present
            } else {
                MembershipStatus::Absent
            }),
            join: Mutex::default(),
            former: Mutex::default(),
            storage: Mutex::new(storage),
            timing: DiskTiming::with_jitter(random.fork()),
            random: Mutex::new(random),
            boots: Mutex::new(0),
            life: Mutex::new(None),
            links,
            end: Mutex::default(),
            expected: Mutex::default(),
            violations: Mutex::default(),
            setup,
        };
        node.boot();
        node.spoil();
        node
    }

    fn boot(&self) {
        let mut boots = self.boots.lock();
        *boots += 1;
        fs::write(self.storage().dir.join("boot_id"), format!("boot-{}-{boots}", self.id))
            .expect("a file of this simulation");
    }

    /// Corrupts a broker group's state until it is replaced.
    pub fn corrupt_state(&self, group: BrokerGroupId) {
        let own = self.storage.lock();
        own.store.corrupt(&own.state_dir(group));
    }

    /// Whether a corrupt state has not been replaced yet.
    pub fn has_corrupt_state(&self) -> bool {
        let own = self.storage.lock();
        own.groups().into_iter().any(|group| own.store.is_corrupt(&own.state_dir(group)))
    }

    /// Whether its state is corrupt, or one of its cold files may be.
    pub fn is_corrupt(&self) -> bool {
        self.has_corrupt_state() || self.cold_files.lock().is_corrupt
    }

    /// Applies the injected disk bug. Needed after each crash, which clears all disk faults.
    pub fn spoil(&self) {
        self.storage.lock().disk.set_sync_does_nothing(self.setup.bug == Some(InjectedBug::LyingDisk));
    }

    fn hooks(&self) -> Hooks {
        Hooks {
            network: self.links.network(self.id),
            configure: None,
            // Otherwise a leader keeps the entries for every node that is down, and few nodes need a snapshot.
            behind_bytes_max: self.random.lock().one_in(2).then(|| self.setup.profile.shrink(256 << 10)),
            // Otherwise few faults meet a data group that sends renewals.
            idle_after: (self.setup.profile == LoadProfile::Sparse).then_some(Duration::ZERO),
            injected_bugs: InjectedBugs {
                bucket_turns: self.setup.bucket.is_some_and(|bucket| bucket.overlaps),
                ..InjectedBug::in_replication(self.setup.bug)
            },
            ..Hooks::default()
        }
    }

    fn storage(&self) -> Storage {
        self.storage.lock().clone()
    }

    /// Runs the process until a fatal error. A crash drops it.
    pub async fn run(self: Arc<Self>) {
        let (settings, store) = (settings(self.id, self.setup), self.storage().store);
        let applied = self.applied_from_log();
        let reason = match Broker::join_here(settings, self.options(), store, self.hooks()).await {
            Ok(broker) => {
                self.check_logs_reach(&broker, &applied);
                let mut fatal = broker.fatal();
                let front_ends = front_ends::start(&broker, &host(self.id), self.links.network(self.id));
                let cluster_links = (self.setup.link_role == Some(LinkRole::Target))
                    .then(|| duolog_link::Links::start(broker.clone(), self.links.network(self.id)));
                *self.life.lock() = Some(NodeProcess { broker, runtime: Handle::current(), front_ends, cluster_links });
                let reason = fatal.wait_for(Option::is_some).await;
                reason.expect("the broker lives as long as this process").clone().unwrap_or_default()
            }
            Err(error) => {
                let source = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                format!("{error}: {source}")
            }
        };
        let is_expected = self.expected.lock().covers(&reason);
        // The simulation loop takes the node down.
        *self.end.lock() = Some(End::Failed { reason, is_expected });
    }

    /// The last entry that each state has durably applied from the local log. Empty while a bit is flipped, because
    /// corruption may cost flushed entries, and on a node that may set its data directory aside.
    fn applied_from_log(&self) -> Vec<(BrokerGroupId, u64)> {
        let Expected { corruption, outdated, .. } = *self.expected.lock();
        if corruption || outdated {
            return Vec::new();
        }
        let storage = self.storage();
        let applied = |group| Some((group, storage.store.applied_from_log(&storage.state_dir(group))?));
        storage.groups().into_iter().filter_map(applied).collect()
    }

    /// Checks that no state was ahead of its log at startup. Clients would not notice, because the node copies the
    /// missing entries from a peer. A hole in the log proves nothing: a snapshot or a state repair can also leave one.
    fn check_logs_reach(&self, broker: &Broker, applied: &[(BrokerGroupId, u64)]) {
        for &(group, index) in applied {
            // A crash may have interrupted the deletion of the replica.
            let Some(replica) = broker.replication().group(group) else { continue };
            let last = replica.recovered().last.map(|(_, last)| last.0);
            if last < Some(index) {
                self.violations.lock().push(format!(
                    "node {} had applied entry {index} of broker group {group}, but its recovered log ends at {last:?}",
                    self.id
                ));
            }
        }
    }

    /// The violations that the starts of this node have found.
    pub fn take_violations(&self) -> Vec<String> {
        std::mem::take(&mut *self.violations.lock())
    }

    /// How the node exited, if it did since the last call.
    pub fn take_end(&self) -> Option<End> {
        self.end.lock().take()
    }

    /// Its disk is about to fail.
    pub fn expect_end(&self) {
        self.expected.lock().disk = true;
    }

    pub fn expect_corruption(&self) {
        self.expected.lock().corruption = true;
    }

    pub fn expect_no_corruption(&self) {
        self.expected.lock().corruption = false;
    }

    pub fn own_disk(&self) -> SimDisk {
        self.storage.lock().disk.clone()
    }

    /// Gives the node an empty disk at its next start.
    pub fn use_empty_disk(&self) {
        let mut random = self.random.lock().fork();
        let dir = self.storage().dir.with_extension(random.next_u64().to_string());
        *self.former.lock() = Some(self.storage());
        self.mount(Storage::new(dir, &mut random, self.setup));
        self.boot();
    }

    /// Gives the node the disk back that it had before the empty one.
    pub fn use_former_disk(&self) {
        self.mount(self.former.lock().take().expect("the node has got an empty disk"));
        self.expected.lock().outdated = true;
    }

    /// Takes a snapshot of its disk.
    pub fn copy_disk(&self) -> Storage {
        let Storage { dir, disk, store } = self.storage();
        let copy = Storage { dir: dir.with_extension("copy"), disk: disk.fork(), store: store.fork() };
        copy_dir(&dir, &copy.dir).expect("a directory of this simulation");
        copy.disk.kill();
        copy
    }

    /// Restores a snapshot of its current disk.
    pub fn use_copy(&self, copy: Storage) {
        let dir = self.storage().dir;
        fs::remove_dir_all(&dir).and_then(|()| fs::rename(&copy.dir, &dir)).expect("a directory of this simulation");
        self.mount(Storage { dir, ..copy });
        self.expected.lock().outdated = true;
    }

    fn mount(&self, storage: Storage) {
        storage.disk.end_faults();
        *self.storage.lock() = storage;
        self.spoil();
    }

    /// Reads from the broker, with the clocks of its process; `None` if the node is down.
    pub fn inspect<T>(&self, read: impl FnOnce(&Broker) -> T) -> Option<T> {
        let NodeProcess { broker, runtime, .. } = self.life.lock().clone()?;
        let _runtime = runtime.enter();
        Some(read(&broker))
    }

    /// `None` if the node is down, or its cluster is not the target of a link.
    pub fn cluster_links(&self) -> Option<duolog_link::Links> {
        self.life.lock().as_ref()?.cluster_links.clone()
    }

    /// The incarnation of its data directory; `None` if the node is down.
    pub fn incarnation(&self) -> Option<String> {
        self.inspect(|broker| broker.replication().own_member().incarnation)
    }

    /// The pools that are not empty, with their reserved bytes. None if the node is down.
    pub fn reservations(&self) -> Vec<(&'static str, usize)> {
        let Some(life) = &*self.life.lock() else { return Vec::new() };
        let pools = PoolKind::ALL.map(|pool| (pool.name(), life.broker.resources().usage(pool).reserved_bytes));
        pools
            .into_iter()
            .chain([("forwarded", life.front_ends.forwarded_bytes())])
            .filter(|(_, bytes)| *bytes > 0)
            .collect()
    }

    /// Number of data groups with a purged log.
    pub fn cut_logs(&self) -> u64 {
        self.replicas().filter(|replica| !replica.id().is_system() && replica.log().purged().is_some()).count() as u64
    }

    /// Its replicas. Empty if the node is down.
    pub fn replicas(&self) -> std::vec::IntoIter<Arc<RaftGroup>> {
        self.inspect(|broker| broker.replication().groups()).unwrap_or_default()
    }

    /// Its replica of a broker group; `None` if it has none or is down.
    pub fn replica(&self, group: BrokerGroupId) -> Option<Arc<RaftGroup>> {
        self.inspect(|broker| broker.replication().group(group))?
    }

    pub fn group_dir(&self, group: BrokerGroupId) -> PathBuf {
        self.storage.lock().group_dir(group)
    }

    /// The tables of its replica of a broker group.
    pub fn tables(&self, group: BrokerGroupId) -> Option<MemoryTables> {
        let storage = self.storage();
        storage.store.tables(&storage.state_dir(group))
    }

    /// Starts a clean shutdown. Returns `false` if the node is down.
    pub fn stop(self: &Arc<Self>) -> bool {
        // Client calls fail from here on.
        let Some(NodeProcess { broker, runtime, front_ends, .. }) = self.life.lock().take() else { return false };
        let node = self.clone();
        runtime.spawn(async move {
            broker.transfer_leaderships().await;
            front_ends.stop().await;
            let stopped = broker.stop_here().await;
            let end = match stopped {
                Ok(()) => End::Stopped,
                Err(error) => {
                    let (reason, is_expected) = (format!("cannot stop: {error}"), node.expected.lock().disk);
                    End::Failed { reason, is_expected }
                }
            };
            *node.end.lock() = Some(end);
        });
        true
    }

    pub fn membership(&self) -> MembershipStatus {
        *self.membership.lock()
    }

    pub fn set_membership(&self, membership: MembershipStatus) {
        *self.membership.lock() = membership;
    }

    /// Whether clients may call it: it is up or may restart.
    pub fn is_present(&self) -> bool {
        matches!(self.membership(), MembershipStatus::Present | MembershipStatus::Leaving)
    }

    /// From the next start on, its config names these members in place of the founders.
    pub fn join_through(&self, members: Vec<u32>) {
        *self.join.lock() = members;
    }

    /// Makes this empty node the only one of a restored cluster.
    pub fn restore_as(&self, cluster_id: String) {
        *self.restore.lock() = Some(cluster_id);
        self.set_membership(MembershipStatus::Present);
    }

    /// Whether it is up and its power-loss guard is active.
    pub fn is_guarded(&self) -> bool {
        self.life.lock().as_ref().is_some_and(|life| life.broker.is_guarded())
    }

    /// Whether a disk failure is pending.
    pub fn is_disk_failing(&self) -> bool {
        self.expected.lock().disk || self.cold_files.lock().trap.is_some()
    }

    /// Adds latency to each flush from now on.
    pub fn slow_down(&self, added: Duration) {
        self.timing.slow_down(added);
    }

    /// Whether this node believes that it leads a broker group.
    pub fn leads(&self, group: BrokerGroupId) -> bool {
        let life = self.life.lock();
        let replica = life.as_ref().and_then(|life| life.broker.replication().group(group));
        replica.is_some_and(|replica| replica.leadership().borrow().is_self)
    }

    /// Starts a leadership transfer if this node leads the broker group. Returns whether it started one.
    pub fn transfer(&self, group: BrokerGroupId, to: NodeId) -> bool {
        let Some(NodeProcess { broker, runtime, .. }) = self.life.lock().clone() else { return false };
        let Some(replica) = broker.replication().group(group) else { return false };
        let leads = replica.leadership().borrow().is_self
            && replica.node_id() != to
            && replica.voters_by_preference().contains(&to);
        if leads {
            // If the transfer fails, the leader stays or another node is elected.
            runtime.spawn(async move { replica.transfer_leadership(to).await });
        }
        leads
    }

    fn options(&self) -> ClusterOptions {
        let Storage { dir, disk, .. } = self.storage();
        let cleaner = cleaner_options(&mut self.random.lock());
        let join: Vec<_> = self.join.lock().iter().map(|member| (host(*member), GRPC_PORT)).collect();
        let restore = self.restore.lock().clone();
        let is_founder = join.is_empty() && restore.is_none();
        ClusterOptions {
            cluster_name: "sim".to_owned(),
            node_id: NodeId(u64::from(self.id)),
            data_dir: dir.join("data"),
            broker_groups: self.setup.broker_groups,
            scales_broker_groups: false,
            replication_factor: NODES,
            rack: self.setup.has_racks.then(|| format!("rack-{}", self.id % RACKS)),
            auto_join: self.setup.auto_join,
            boot_id_path: dir.join("boot_id"),
            grpc_listen: ([0, 0, 0, 0], GRPC_PORT).into(),
            tls: None,
            bucket: self.setup.bucket.map(|_| SimBucket::connect(&self.bucket, self.id)),
            restore,
            nodes: if is_founder { self.setup.founders().map(address).collect() } else { vec![address(self.id)] },
            join,
            log: LogOptions {
                segment_size_bytes: self.setup.profile.shrink(128 << 10),
                allocation_step_bytes: self.setup.profile.shrink(64 << 10),
                queue_bytes_max: 1 << 20,
                driver: self.timing.driver(),
                ..LogOptions::default()
            },
            disk: Arc::new(WatchedDisk {
                disk: disk.process(),
                cold_files: self.cold_files.clone(),
                bug: self.setup.bug,
            }),
            mapped_endpoints: Vec::new(),
            disk_free_bytes_min: DISK_FREE_BYTES_MIN,
            scrub: ScrubOptions { bytes_per_second: 1 << 20, interval_ms: 7_500 },
            cleaner,
            times: if self.setup.has_mixed_times && !self.id.is_multiple_of(3) { SHORT_TIMES } else { TIMES },
            drop_received_marks: false,
            shards_max: None,
            busy_lane_bytes: None,
        }
    }

    /// Crashes the node. Called before its tasks are dropped.
    pub fn crash(&self, how: Crash) {
        *self.life.lock() = None;
        *self.end.lock() = None;
        self.expected.lock().disk = false;
        self.cold_files.lock().trap = None;
        let disk = self.storage().disk;
        match how {
            Crash::Kill => disk.kill(),
            Crash::PowerLoss => {
                disk.power_loss(self.random.lock().next_u64());
                if self.setup.bug != Some(InjectedBug::NoGuard) {
                    self.boot();
                }
            }
        }
        self.spoil();
    }

    pub fn is_ready(&self) -> bool {
        self.inspect(Broker::is_ready).unwrap_or(false)
    }

    /// Calls the broker on the node's runtime; `None` if the node is down or crashes before it responds. Dropping the future
    /// cancels the request, like a client that disconnects.
    pub async fn call<T, F>(&self, call: impl FnOnce(Broker) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let NodeProcess { broker, runtime, .. } = self.life.lock().clone()?;
        AbortOnDropHandle::new(runtime.spawn(call(broker))).await.ok()
    }
}

/// Each start of a node cleans at another pace. At the lower rates, many faults begin during a step.
fn cleaner_options(random: &mut Random) -> CleanerOptions {
    let interval_ms = random.within(500..4_000);
    CleanerOptions {
        interval_ms,
        pack_idle_ms: interval_ms % 3 * 2_000,
        bytes_per_second: (512 << 10) << random.below(5),
        pack_after_ms: if random.one_in(3) { 3_600_000 } else { random.within(1_000..15_000) },
    }
}

fn settings(node: u32, Setup { profile, bucket, limits, has_overload, .. }: Setup) -> Settings {
    let expires_early = profile != LoadProfile::Busy;
    Settings {
        limits,
        num_partitions: 1,
        auto_create_topics: false,
        delete_topics: true,
        delay_levels: Default::default(),
        retention_check_interval: Duration::from_secs(1),
        compaction_check_interval: Duration::from_millis(300),
        // Slow enough for faults to hit a pass between its steps.
        compaction_bytes_per_second: 64 << 10,
        cached_producers_max: 32_768,
        // The workloads fill only a small window.
        in_flight_bytes_max: if node == 1 || has_overload {
            64 << 10
        } else {
            duolog_types::limits::IN_FLIGHT_BYTES_MAX
        },
        produce_linger_max: Duration::from_millis(5),
        key_maps_bytes: 32 << 20,
        offsets_retention: Duration::from_secs(604_800),
        offsets_retention_check_interval: Duration::from_secs(5),
        // Longer than a late request is in flight, plus the clock errors of two nodes.
        producer_id_expiration: Duration::from_millis(if expires_early { 12_000 } else { 86_400_000 }),
        transaction_max_timeout: Duration::from_secs(900),
        transactional_id_expiration: Duration::from_millis(if expires_early { 300 } else { 604_800_000 }),
        // Longer than a client needs to find the leader. The records have no timestamps, so only activity keeps a producer id.
        producer_id_expiration_check_interval: Duration::from_secs(10),
        deliveries_max: usize::MAX,
        consumer_offset_interval: Duration::from_secs(2),
        renew_max: Duration::from_secs(10_800),
        write_buffer_bytes: 1 << 20,
        block_cache_bytes: 1 << 20,
        bucket_cache_bytes: bucket.map_or(1 << 20, |bucket| bucket.cache_bytes),
        bucket_collect_interval: bucket.map_or(Duration::from_secs(900), |bucket| bucket.collect_interval),
        groups: CoordinatorConfig { initial_rebalance_delay_ms: 0, ..CoordinatorConfig::default() },
        broker_configs: Vec::new(),
        authorization_enabled: false,
        bootstrap_user: None,
        secrets_key: None,
    }
}
