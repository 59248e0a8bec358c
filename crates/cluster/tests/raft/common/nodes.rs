//! Nodes that can be started, stopped, killed and powered off. In a scenario they run in virtual time, and elsewhere on threads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_cluster::admin::{AddNode, AdminError, BalanceReport, ChangeTopology, FindMember, TopologyChange};
use duolog_cluster::backup::BackupRequest;
use duolog_cluster::testing::{self, Hooks};
use duolog_cluster::{Call, CallResult, Cluster, ClusterOptions, NodeAddress, ReplicaParts, StartError};
use duolog_commit_log::{HookedDisk, LogDriver, LogOptions, SimDisk};
use duolog_node::identity::Identity;
use duolog_raft::group::proposals::{ProposeError, outcome};
use duolog_raft::group::{Leadership, RaftGroup};
use duolog_raft::storage::cleaning::{CleanerOptions, CleanerStatus};
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_raft::types::raft_times::RaftTimes;
use duolog_raft::types::type_config::{CommandResponse, Member, Proposal, TypeConfig};
use duolog_simulator::{DiskTiming, Executor, directory_bucket, host, is_virtual, pass};
use duolog_state::EntryKind;
use duolog_types::bucket::BackupSummary;
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId};
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::disk::Space;
use super::links::{Links, NODES};
use super::state::{NoopListener, Recorder, Seen};

/// The broker group that most tests use.
pub const GROUP: BrokerGroupId = BrokerGroupId::SYSTEM;
/// The time after which a wait counts as a hang.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// For this long after a refused connection, a node makes no new attempt.
pub const REDIAL_DELAY: Duration = Duration::from_millis(50);
pub const PORT: u16 = 7_070;
/// The initial members.
const MEMBERS: [u64; 3] = [1, 2, 3];

/// Node settings.
#[derive(Clone)]
pub struct Settings {
    pub broker_groups: u32,
    pub auto_join: bool,
    pub times: RaftTimes,
    pub log: LogOptions,
    pub scrub: ScrubOptions,
    pub cleaner: CleanerOptions,
    pub disk_free_bytes_min: u64,
}

impl Default for Settings {
    fn default() -> Self {
        // With real threads, a lease must outlast the pauses of a busy machine.
        let (election_timeout_min_ms, election_timeout_max_ms) = if is_virtual() { (250, 400) } else { (2_000, 2_500) };
        Self {
            broker_groups: 1,
            auto_join: false,
            times: RaftTimes { heartbeat_interval_ms: 50, election_timeout_min_ms, election_timeout_max_ms },
            log: LogOptions {
                segment_size_bytes: 1 << 20,
                allocation_step_bytes: 1 << 20,
                flush_delay_ms_max: 62,
                ..LogOptions::default()
            },
            scrub: ScrubOptions::default(),
            cleaner: CleanerOptions { interval_ms: 0, bytes_per_second: 0, ..CleanerOptions::default() },
            disk_free_bytes_min: 0,
        }
    }
}

impl Settings {
    /// A log of many files.
    pub fn small_segments() -> Self {
        let mut settings = Self::default();
        settings.log.segment_size_bytes = 64 << 10;
        settings.log.allocation_step_bytes = 64 << 10;
        settings.log.tail_cache_bytes = 32 << 10;
        settings
    }
}

struct Node {
    running: Option<Cluster>,
    /// The process of the node. With threads it runs only the call server, as a broker's client runtime does.
    process: Option<Executor>,
    dir: PathBuf,
    disk: SimDisk,
    space: Arc<Space>,
    timing: DiskTiming,
    recorder: Recorder,
    boot: u32,
}

/// See [`Nodes::copy_volume`].
pub struct Volume {
    pub node_file: Vec<u8>,
    pub replica_list: Vec<u8>,
    pub disk: SimDisk,
}

/// The leaders that the nodes observed.
pub type Elections = Arc<Mutex<Vec<(u64, Leadership)>>>;
/// The outcome of a proposal.
pub type ProposalReceiver = oneshot::Receiver<ClientWriteResult<TypeConfig>>;

/// The nodes of a test, by id from 1.
pub struct Nodes {
    pub links: Links,
    pub runtime: Executor,
    /// Applies to nodes started later.
    pub hooks: Hooks,
    /// The other nodes that each node's config lists.
    pub listed: Vec<u64>,
    /// The nodes in `join` of the nodes started later.
    pub join: Vec<u64>,
    /// Applies to nodes started later.
    pub settings: Settings,
    nodes: BTreeMap<u64, Node>,
    _root: tempfile::TempDir,
}

/// A body that begins with a text.
pub fn body(text: &str, bytes: usize) -> Bytes {
    let mut body = text.as_bytes().to_vec();
    if body.len() < bytes {
        body.push(0);
    }
    // Avoid zeros, because data lost in a power loss reads as zeros.
    body.resize(bytes.max(body.len()), 0xee);
    body.into()
}

/// Makes a node call itself.
pub fn admin_request<C: Call + Clone>(nodes: &Nodes, id: u64, request: &C) -> CallResult<C> {
    nodes.process(id).block_on(nodes.node(id).calls().call(NodeId(id), request.clone()))
}

/// Waits until a node has announced itself, and returns the announcement.
pub fn announced(nodes: &Nodes, id: u64) -> Member {
    pass(REDIAL_DELAY);
    nodes.until("the node announces itself", || admin_request(nodes, 1, &FindMember(NodeId(id))).unwrap())
}

impl Nodes {
    /// Three nodes, one of which leads.
    pub fn start() -> Self {
        Self::start_with(Settings::default())
    }

    pub fn start_with(settings: Settings) -> Self {
        let mut nodes = Self::not_started(settings);
        nodes.hooks.skip_founding_delay = true;
        MEMBERS.iter().for_each(|id| nodes.start_node(*id));
        nodes.hooks.skip_founding_delay = false;
        nodes.until_formed();
        nodes
    }

    /// Waits until the running nodes have founded all groups. The cluster then writes no entries by itself.
    pub fn until_formed(&self) {
        let has_formed = |id| {
            let topology = self.node(id).topology();
            let is_founded = topology.groups.values().all(|placement| placement.founders.is_empty());
            is_founded && self.node(id).groups().len() == topology.groups.len()
        };
        self.until_true("the cluster has formed", || self.running().into_iter().all(has_formed));
        self.leader();
    }

    /// Starts a new node, and waits until it has the topology that names it.
    pub fn add_node(&mut self, id: u64) {
        self.start_node(id);
        announced(self, id);
        self.until("the node is admitted", || admin_request(self, 1, &AddNode(NodeId(id))).ok());
        self.until_true("the node is a learner", || self.node(id).topology().nodes.contains_key(&NodeId(id)));
    }

    /// Changes the topology, and does not wait for the moves.
    pub fn change_topology(&self, change: TopologyChange) -> Result<BalanceReport, AdminError> {
        let call = ChangeTopology { change, dry_run: false };
        let is_final = |result: &Result<_, _>| matches!(result, Ok(_) | Err(AdminError::Rejected(_)));
        self.until("a leader responds", || Some(admin_request(self, self.leader(), &call)).filter(is_final))
    }

    /// Moves a group to these nodes, the preferred leader first, and waits until the move is complete.
    pub fn move_group(&self, group: BrokerGroupId, to: &[u64]) {
        self.change_topology(TopologyChange::Move { group, nodes: to.iter().copied().map(NodeId).collect() }).unwrap();
        self.until_true("the move is complete", || {
            let topology = self.node(self.leader()).topology();
            let placement = &topology.groups[&group];
            placement.moving.is_none()
                && placement.replicas.iter().map(|replica| replica.node().0).eq(to.iter().copied())
        });
    }

    /// Three nodes that have applied the text "before", with this leader.
    pub fn led_by(leader: u64, settings: Settings) -> Self {
        let nodes = Self::start_with(settings);
        nodes.make_leader(leader);
        nodes.write_everywhere("before");
        nodes
    }

    /// Three nodes with empty directories, to be started one by one.
    pub fn not_started(settings: Settings) -> Self {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("bucket")).unwrap();
        let nodes: BTreeMap<u64, Node> = NODES
            .iter()
            .map(|id| {
                let dir = root.path().join(format!("node-{id}"));
                std::fs::create_dir(&dir).unwrap();
                let node = Node {
                    running: None,
                    process: None,
                    dir,
                    disk: SimDisk::new(),
                    space: Arc::default(),
                    timing: DiskTiming::default(),
                    recorder: Recorder::default(),
                    boot: 1,
                };
                (*id, node)
            })
            .collect();
        Self {
            links: Links(duolog_simulator::links()),
            runtime: Executor::of_test(),
            hooks: Hooks::default(),
            listed: MEMBERS.to_vec(),
            join: Vec::new(),
            settings,
            nodes,
            _root: root,
        }
    }

    fn options(&self, id: u64) -> ClusterOptions {
        let node = &self.nodes[&id];
        let boot_id_path = node.dir.join("boot_id");
        std::fs::write(&boot_id_path, format!("boot-{}", node.boot)).unwrap();
        let listed = self.nodes.iter().filter(|(other, _)| self.listed.contains(other) || **other == id);
        ClusterOptions {
            cluster_name: "test".to_owned(),
            node_id: NodeId(id),
            data_dir: node.dir.join("data"),
            broker_groups: self.settings.broker_groups,
            scales_broker_groups: false,
            boot_id_path,
            replication_factor: 3,
            rack: None,
            join: self.join.iter().map(|id| (host(*id as u32), PORT)).collect(),
            auto_join: self.settings.auto_join,
            grpc_listen: ([0, 0, 0, 0], PORT).into(),
            tls: None,
            bucket: Some(directory_bucket(&node.dir.with_file_name("bucket"))),
            nodes: listed
                .map(|(id, _)| NodeAddress {
                    id: NodeId(*id),
                    host: host(*id as u32),
                    grpc_port: PORT,
                    endpoints: Vec::new(),
                })
                .collect(),
            log: LogOptions {
                driver: if is_virtual() { node.timing.driver() } else { LogDriver::Threads },
                ..self.settings.log.clone()
            },
            disk: Arc::new(HookedDisk::new(Arc::new(node.disk.process()), node.space.clone())),
            restore: None,
            mapped_endpoints: Vec::new(),
            disk_free_bytes_min: self.settings.disk_free_bytes_min,
            scrub: self.settings.scrub,
            cleaner: self.settings.cleaner,
            times: self.settings.times,
            drop_received_marks: false,
            shards_max: None,
            busy_lane_bytes: None,
        }
    }

    /// Starts a node, or returns its startup error.
    pub fn try_start(&mut self, id: u64) -> Result<(), StartError> {
        self.links.0.power_on(id as u32);
        // The start renames the directory of the logs, which a simulated disk does not notice.
        if Identity::is_rolled_back(&self.data_dir(id)) {
            self.node_mut(id).disk = SimDisk::new();
        }
        let hooks = Hooks { network: self.links.0.network(id as u32), ..self.hooks.clone() };
        let factory = Arc::new(self.nodes[&id].recorder.clone());
        let prepare = Box::new(move |_| ReplicaParts {
            factory: factory.clone(),
            append_hook: Arc::new(NoopListener),
            on_open: Box::new(drop),
        });
        let process = Executor::start(id as u32);
        let running = if is_virtual() {
            process.block_on(Cluster::join_here(self.options(id), prepare, hooks))?
        } else {
            Cluster::start_with(self.options(id), prepare, hooks)?
        };
        process.block_on(async { running.serve_calls() });
        let node = self.node_mut(id);
        (node.running, node.process) = (Some(running), Some(process));
        Ok(())
    }

    pub fn start_node(&mut self, id: u64) {
        self.try_start(id).unwrap();
    }

    fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("one of the test's nodes")
    }

    /// Simulates `kill -9`: written data survives.
    pub fn kill(&mut self, id: u64) {
        self.end(id, SimDisk::kill);
    }

    /// Simulates a power loss. Each unflushed page may be lost, and the machine is silent until the node starts.
    pub fn lose_power(&mut self, id: u64, seed: u64) {
        self.links.0.power_off(id as u32);
        self.end(id, |disk| disk.power_loss(seed));
        self.node_mut(id).boot += 1;
    }

    fn end(&mut self, id: u64, end: impl FnOnce(&SimDisk)) {
        let node = self.node_mut(id);
        let Some(running) = node.running.take() else { return };
        testing::kill(&running);
        node.process = None;
        end(&node.disk);
        node.timing = DiskTiming::default();
        self.links.0.close_sockets(id as u32);
    }

    /// A planned stop.
    pub fn stop(&mut self, id: u64) {
        let node = self.node_mut(id);
        let (running, process) = node.running.take().zip(node.process.take()).expect("it runs");
        if is_virtual() { process.block_on(running.stop_here()) } else { running.stop() }.unwrap();
        drop((process, running));
        node.disk.kill();
    }

    /// Wipes the node's data, as after a disk replacement.
    pub fn empty(&mut self, id: u64) {
        let node = self.node_mut(id);
        assert!(node.running.is_none());
        std::fs::remove_dir_all(node.dir.join("data")).unwrap();
        node.disk = SimDisk::new();
    }

    /// Copies a node's logs, identity and list of replicas, as a volume snapshot does. The node may be running.
    pub fn copy_volume(&self, id: u64) -> Volume {
        let read = |name| std::fs::read(self.data_dir(id).join(name)).unwrap();
        Volume { node_file: read("node.json"), replica_list: read("replicas.json"), disk: self.disk(id).fork() }
    }

    /// Gives a node that is down a copied volume. It rebuilds its state from the log.
    pub fn restore_volume(&mut self, id: u64, volume: Volume) {
        self.empty(id);
        std::fs::create_dir(self.data_dir(id)).unwrap();
        std::fs::write(self.data_dir(id).join("node.json"), volume.node_file).unwrap();
        std::fs::write(self.data_dir(id).join("replicas.json"), volume.replica_list).unwrap();
        volume.disk.kill();
        self.node_mut(id).disk = volume.disk;
    }

    /// Simulates a reboot.
    pub fn reboot(&mut self, id: u64) {
        self.node_mut(id).boot += 1;
    }

    pub fn node(&self, id: u64) -> &Cluster {
        self.nodes[&id].running.as_ref().expect("it runs")
    }

    pub fn group(&self, id: u64) -> Arc<RaftGroup> {
        self.node(id).system().clone()
    }

    pub fn process(&self, id: u64) -> &Executor {
        self.nodes[&id].process.as_ref().expect("it runs")
    }

    pub fn space(&self, id: u64) -> &Space {
        &self.nodes[&id].space
    }

    pub fn timing(&self, id: u64) -> &DiskTiming {
        assert!(is_virtual(), "only a scenario controls the timing of a disk");
        &self.nodes[&id].timing
    }

    pub fn disk(&self, id: u64) -> &SimDisk {
        &self.nodes[&id].disk
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.nodes[&id].dir.join("data")
    }

    pub fn recorder(&self, id: u64) -> &Recorder {
        &self.nodes[&id].recorder
    }

    pub fn address(&self, id: u64) -> String {
        format!("{}:{PORT}", host(id as u32))
    }

    /// Ids of the running nodes.
    pub fn running(&self) -> Vec<u64> {
        self.nodes.iter().filter(|(_, node)| node.running.is_some()).map(|(id, _)| *id).collect()
    }

    /// The running nodes except one.
    pub fn others(&self, id: u64) -> Vec<u64> {
        self.running().into_iter().filter(|other| *other != id).collect()
    }

    /// Polls until the closure returns a value.
    pub fn until<T>(&self, what: &str, mut check: impl FnMut() -> Option<T>) -> T {
        let started_at = Instant::now();
        loop {
            if let Some(found) = check() {
                return found;
            }
            assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for: {what}\n{}", self.describe());
            pass(duolog_simulator::poll_interval(started_at));
        }
    }

    pub fn until_true(&self, what: &str, mut check: impl FnMut() -> bool) {
        self.until(what, || check().then_some(()));
    }

    fn describe(&self) -> String {
        let line = |id: &u64| {
            let group = self.group(*id);
            let (leadership, watermarks) = (*group.leadership().borrow(), *group.watermarks().borrow());
            let log = group.log();
            format!("node {id}: {leadership:?} {watermarks:?} log {:?} flushed {:?}", log.last(), log.flushed())
        };
        self.running().iter().map(line).collect::<Vec<_>>().join("\n")
    }

    /// The node that leads a group and has applied the first entry of its term.
    pub fn leader_of(&self, group: BrokerGroupId) -> Option<u64> {
        self.running().into_iter().find(|id| {
            let Some(group) = self.node(*id).group(group) else { return false };
            let leadership = *group.leadership().borrow();
            leadership.is_self
                && group.lease_is_valid(leadership.term)
                && group.applied().borrow().is_some_and(|mark| mark.term == leadership.term.0)
        })
    }

    /// Waits for a leader.
    pub fn leader(&self) -> u64 {
        self.until("a leader", || self.leader_of(GROUP))
    }

    /// Waits until another node than `old` is elected.
    pub fn successor_of(&self, old: u64) -> u64 {
        let is_leader = |id: &u64| self.group(*id).leadership().borrow().is_self;
        self.until("another leader", || self.others(old).into_iter().find(is_leader))
    }

    /// Waits for leaders of these groups: group `i` led by the `i`-th.
    pub fn until_led_by(&self, leaders: &[u64]) {
        self.until_true("preferred leaders", || {
            (0..).zip(leaders).all(|(group, leader)| self.leader_of(BrokerGroupId(group)) == Some(*leader))
        });
    }

    /// Makes a node the leader.
    pub fn make_leader(&self, id: u64) {
        loop {
            let leader = self.leader();
            if leader == id {
                return;
            }
            // A node that has just started may not have everything yet.
            let _ = self.process(leader).block_on(self.group(leader).transfer_leadership(NodeId(id)));
            let deadline = Instant::now() + Duration::from_secs(1);
            self.until_true("the transfer", || self.leader_of(GROUP) == Some(id) || Instant::now() > deadline);
        }
    }

    /// The longest lease of a leader, which is also the longest election timeout.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.settings.times.election_timeout_max_ms)
    }

    /// The term of a leader.
    pub fn term(&self, id: u64) -> u64 {
        self.group(id).leadership().borrow().term.0
    }

    /// Starts recording leader changes.
    pub fn elections(&self) -> Elections {
        let elections = Elections::default();
        for id in self.running() {
            let (elections, mut leadership) = (elections.clone(), self.group(id).leadership());
            leadership.mark_unchanged();
            self.runtime.spawn(async move {
                while leadership.changed().await.is_ok() {
                    let now = *leadership.borrow_and_update();
                    elections.lock().push((id, now));
                }
            });
        }
        elections
    }

    /// Proposes at a leader without waiting for the response.
    pub fn propose(&self, leader: u64, body: Bytes, flush: FlushPolicy) -> ProposalReceiver {
        let group = self.group(leader);
        let term = group.leadership().borrow().term;
        let proposal = Proposal { kind: EntryKind::Command, flush, body };
        self.runtime.block_on(group.propose_as(term, proposal)).unwrap()
    }

    /// Like [`Nodes::propose`], but waits until the entry is in the leader's log. There must be no concurrent
    /// proposals.
    pub fn append(&self, leader: u64, body: Bytes, flush: FlushPolicy) -> (LogIndex, ProposalReceiver) {
        let log = self.group(leader).log().clone();
        let before = log.last();
        let response = self.propose(leader, body, flush);
        let (_, index) = self.until("an appended proposal", || log.last().filter(|last| before < Some(*last)));
        (index, response)
    }

    /// Like [`Nodes::append`] for several texts at once, because an isolated leader accepts proposals only during its
    /// lease.
    pub fn append_all(&self, leader: u64, texts: impl Iterator<Item = String>) -> (LogIndex, Vec<ProposalReceiver>) {
        let log = self.group(leader).log().clone();
        let (_, before) = log.last().expect("a leader has entries");
        let responses: Vec<_> = texts.map(|text| self.propose(leader, body(&text, 0), FlushPolicy::Now)).collect();
        let last = LogIndex(before.0 + responses.len() as u64);
        self.until_true("appended proposals", || log.last().is_some_and(|(_, index)| index >= last));
        (last, responses)
    }

    pub fn outcome(&self, response: ProposalReceiver) -> Result<(LogIndex, CommandResponse), ProposeError> {
        let response = self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, response).await });
        outcome(response.expect("a response in time").expect("the core responds"))
    }

    /// Proposes at the current leader, and waits until it has applied the entry.
    pub fn write(&self, text: &str) -> LogIndex {
        let id = *self.running().first().expect("a node runs");
        let write = self.node(id).propose(GROUP, body(text, 0), FlushPolicy::Now, Instant::now() + TIMEOUT);
        self.process(id).block_on(write).unwrap().0
    }

    /// Writes a text and waits until every running node has applied it.
    pub fn write_everywhere(&self, text: &str) {
        self.write(text);
        self.until_everywhere(text);
    }

    /// Waits until every running node has applied a text.
    pub fn until_everywhere(&self, text: &str) {
        for id in self.running() {
            self.until_true(&format!("{text:?} on node {id}"), || {
                self.recorder(id).texts(GROUP).iter().any(|t| t == text)
            });
        }
        // The recorder sees an entry before its replica publishes the applied index.
        for id in self.running() {
            let index = self.recorder(id).seen(GROUP).iter().rfind(|seen| seen.text == text).map(|seen| seen.index);
            self.until_true("the applied index", || self.group(id).applied().borrow().map(|mark| mark.index) >= index);
        }
    }

    /// Whether a node's log has the body of every entry that its state needs.
    pub fn has_live_batches(&self, id: u64) -> bool {
        let live = self.recorder(id).live(GROUP);
        let reads = self.group(id).log().read_batches(&live.iter().map(Seen::location).collect::<Vec<_>>());
        !live.is_empty()
            && live.iter().zip(reads).all(|(seen, read)| matches!(read, Ok(Some(bytes)) if seen.is_body(&bytes)))
    }

    /// Makes a node write a backup.
    pub fn back_up(&self, id: u64, request: BackupRequest) -> std::io::Result<BackupSummary> {
        self.process(id).block_on(self.node(id).write_backup(request, Arc::default())).map(|written| written.summary)
    }

    /// Makes a node pack its whole log, and waits until it is done.
    pub fn clean(&self, id: u64) -> CleanerStatus {
        let (number, status) =
            (self.group(id).maintenance.request_cleaning(), self.group(id).maintenance.cleaner_status());
        self.until("cleaned", || Some(status.borrow().clone()).filter(|status| status.completed >= number))
    }

    /// Waits until a quorum has written everything below `next`.
    pub fn until_received(&self, leader: u64, next: LogIndex) {
        let watermarks = self.group(leader).watermarks();
        self.until_true("a quorum's page cache", || watermarks.borrow().received_next >= next.0);
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.running().into_iter().for_each(|id| self.kill(id));
    }
}
