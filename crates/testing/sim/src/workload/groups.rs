//! Consumer groups: members that join, read, commit, leave and crash, and an observer of the committed offsets.
//!
//! An assignment is a list of four-byte partition numbers. It is opaque to the broker.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_checker::history::{Event, PartitionKey};
use duolog_checker::ledger::Obligation;
use duolog_simulator::Random;
use duolog_types::LeaderEpoch;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::{Clients, Phase};
use crate::cluster::PAUSE;
use crate::cluster::kafka::{Failure, check, text};
use crate::load_profile::LoadProfile;

const MEMBERS_PER_GROUP: u32 = 2;
/// The first reader number of members. Lower numbers belong to partition readers.
const FIRST_MEMBER: u32 = 1_000;
/// The minimum allowed.
const SESSION_TIMEOUT_MS: i32 = 6_000;
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
const COMMIT_EVERY: Duration = Duration::from_millis(300);
const REQUEST_INTERVAL: Duration = Duration::from_millis(1_000);
/// A member that has no positions after this time rejoins.
const POSITIONS_TIMEOUT: Duration = Duration::from_secs(8);
/// A member leaves or crashes once in this many read rounds.
const LEAVES_ONE_IN: u64 = 300;

pub fn spawn(clients: &Clients, topic: u16, random: &mut Random) -> Vec<JoinHandle<()>> {
    let mut tasks: Vec<JoinHandle<()>> =
        (0..MEMBERS_PER_GROUP).map(|_| spawn_local(run_member(clients.clone(), topic, random.fork()))).collect();
    tasks.push(spawn_local(run_offset_observer(clients.clone(), topic)));
    tasks
}

fn group_of(topic: u16) -> GroupId {
    text(&format!("group-{topic}"))
}

struct Member {
    clients: Clients,
    topic: u16,
    group: GroupId,
    /// Unique in the run, even across restarts of a member.
    reader: u32,
    node: usize,
    id: Option<StrBytes>,
    generation: i32,
    positions: BTreeMap<i32, Position>,
}

struct Position {
    next: i64,
    epoch: Option<LeaderEpoch>,
    is_committed: bool,
}

/// Why a member stops reading.
enum Stop {
    /// The group is rebalancing.
    Rejoin,
    /// The member is no longer in the group.
    Lost,
    Leave,
    Vanish,
    Over,
}

async fn run_member(clients: Clients, topic: u16, mut random: Random) {
    let node = random.below(clients.cluster.nodes.len() as u64) as usize;
    let reader = FIRST_MEMBER + clients.number() as u32;
    let (group, positions) = (group_of(topic), BTreeMap::new());
    let mut member = Member { clients, topic, group, reader, node, id: None, generation: -1, positions };
    while member.goes_on() {
        let stop = match member.join().await {
            Ok(()) => member.work(&mut random).await,
            Err(stop) => stop,
        };
        match stop {
            Stop::Rejoin => {}
            Stop::Lost => member.id = None,
            Stop::Leave => {
                member.leave().await;
                member.restart_session();
                sleep(random.ms(0..2_000)).await;
            }
            Stop::Vanish => {
                member.restart_session();
                sleep(random.ms(0..9_000)).await;
            }
            Stop::Over => return,
        }
    }
}

impl Member {
    fn goes_on(&self) -> bool {
        self.clients.phase.get() != Phase::Over
    }

    fn restart_session(&mut self) {
        self.id = None;
        self.reader = FIRST_MEMBER + self.clients.number() as u32;
        self.positions.clear();
    }

    /// Sends one request to the presumed coordinator. `code` finds the error code in the response. Switches to another node after a failure.
    async fn send_request<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: impl FnOnce(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        let response = self.clients.cluster.call(self.node, version, request).await;
        let response = response.and_then(|response| check(code(&response)).map(|()| response));
        if let Err(Failure::Rejected | Failure::Unknown(_)) = &response {
            self.node = self.clients.cluster.after(self.node);
            sleep(PAUSE).await;
        }
        response
    }

    /// Joins the group, gets an assignment and fetches the start offsets.
    async fn join(&mut self) -> Result<(), Stop> {
        let joined = self.enter().await?;
        self.generation = joined.generation_id;
        let assignments = if joined.leader == joined.member_id { self.assign_round_robin(&joined) } else { Vec::new() };
        let request = SyncGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(joined.member_id)
            .with_generation_id(self.generation)
            .with_protocol_type(joined.protocol_type)
            .with_protocol_name(joined.protocol_name)
            .with_assignments(assignments);
        let synced = self.send_request(5, &request, |response| response.error_code).await;
        let assignment = synced.map_err(stop_of)?.assignment;
        let recorder = self.clients.recorder.clone();
        let partitions: Vec<i32> = assignment.as_chunks().0.iter().copied().map(i32::from_le_bytes).collect();
        for partition in &partitions {
            let partition_key = PartitionKey { topic: self.topic, partition: *partition };
            recorder.record(Event::Assigned { time_ms: recorder.now_ms(), reader: self.reader, partition_key });
        }
        self.find_positions(partitions).await
    }

    /// Sends JoinGroup until it succeeds with the member's id.
    async fn enter(&mut self) -> Result<JoinGroupResponse, Stop> {
        while self.goes_on() {
            let request = JoinGroupRequest::default()
                .with_group_id(self.group.clone())
                .with_member_id(self.id.clone().unwrap_or_default())
                .with_session_timeout_ms(SESSION_TIMEOUT_MS)
                .with_rebalance_timeout_ms(1_500)
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("sim"))]);
            let mut id = None;
            let code = |response: &JoinGroupResponse| {
                id = Some(response.member_id.clone());
                response.error_code
            };
            match self.send_request(9, &request, code).await {
                Ok(response) => {
                    self.id = id;
                    return Ok(response);
                }
                Err(Failure::Final(ResponseError::MemberIdRequired)) => self.id = id,
                Err(Failure::Final(ResponseError::UnknownMemberId)) => self.id = None,
                Err(_) => sleep(PAUSE).await,
            }
        }
        Err(Stop::Over)
    }

    /// Assigns the partitions round-robin.
    fn assign_round_robin(&self, joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
        let mut shares: Vec<(StrBytes, Vec<u8>)> =
            joined.members.iter().map(|member| (member.member_id.clone(), Vec::new())).collect();
        let count = shares.len().max(1);
        for partition in 0..self.clients.cluster.topics[usize::from(self.topic)].partition_count {
            let turn = (partition + self.generation).unsigned_abs() as usize % count;
            if let Some((_, share)) = shares.get_mut(turn) {
                share.extend_from_slice(&partition.to_le_bytes());
            }
        }
        shares
            .into_iter()
            .map(|(member, share)| {
                SyncGroupRequestAssignment::default().with_member_id(member).with_assignment(share.into())
            })
            .collect()
    }

    async fn find_positions(&mut self, partitions: Vec<i32>) -> Result<(), Stop> {
        self.positions.clear();
        let end = Instant::now() + POSITIONS_TIMEOUT;
        while self.goes_on() && Instant::now() < end {
            let Some(committed) = send_request(&self.clients, &mut self.node, self.topic, &partitions).await else {
                continue;
            };
            for (partition, offset) in partitions.iter().zip(committed) {
                let position = Position { next: offset.unwrap_or(0), epoch: None, is_committed: true };
                self.positions.insert(*partition, position);
                // A group without commits may expire and restart at generation 1.
                if offset.is_some() {
                    self.own(*partition);
                }
            }
            return Ok(());
        }
        Err(Stop::Rejoin)
    }

    /// Checks that no other member owns the partition in this generation.
    fn own(&self, partition: i32) {
        let partition_key = PartitionKey { topic: self.topic, partition };
        let before = self.clients.owners.borrow_mut().insert((partition_key, self.generation), self.reader);
        if before.is_some_and(|other| other != self.reader) {
            self.clients.report(format!("{partition_key:?} has two owners in generation {}", self.generation));
        }
    }

    /// Reads and commits.
    async fn work(&mut self, random: &mut Random) -> Stop {
        let (mut heartbeat_at, mut commit_at) = (Instant::now(), Instant::now() + COMMIT_EVERY);
        let mut nodes: BTreeMap<i32, usize> = BTreeMap::new();
        // A round with an empty fetch takes about four times as long.
        let leaves_one_in = if self.clients.profile == LoadProfile::Busy { LEAVES_ONE_IN } else { LEAVES_ONE_IN / 4 };
        while self.goes_on() {
            if Instant::now() >= heartbeat_at {
                heartbeat_at = Instant::now() + HEARTBEAT_EVERY;
                if let Err(stop) = self.heartbeat().await {
                    // Commit before rejoining, as real clients do.
                    let _ = self.commit().await;
                    return stop;
                }
            }
            if Instant::now() >= commit_at {
                commit_at = Instant::now() + COMMIT_EVERY;
                if let Err(stop) = self.commit().await {
                    return stop;
                }
            }
            for (partition, position) in &mut self.positions {
                let node = nodes.entry(*partition).or_insert(0);
                let partition_key = PartitionKey { topic: self.topic, partition: *partition };
                match self.clients.cluster.read(*node, partition_key, position.next).await {
                    Ok(read) => {
                        let recorder = &self.clients.recorder;
                        for ((offset, value), (_, epoch)) in read.values().zip(&read.records) {
                            let (time_ms, reader) = (recorder.now_ms(), self.reader);
                            recorder.record(Event::Seen { time_ms, reader, partition_key, offset, value });
                            self.clients.ledger.pay(Obligation::Message, value);
                            *position = Position { next: offset + 1, epoch: Some(*epoch), is_committed: false };
                        }
                    }
                    Err(_) => *node = self.clients.cluster.after(*node),
                }
            }
            if self.clients.phase.get() == Phase::Load && random.one_in(leaves_one_in) {
                return if random.one_in(2) { Stop::Leave } else { Stop::Vanish };
            }
            sleep(PAUSE).await;
        }
        let _ = self.commit().await;
        self.leave().await;
        Stop::Over
    }

    async fn heartbeat(&mut self) -> Result<(), Stop> {
        let Some(member_id) = self.id.clone() else { return Err(Stop::Lost) };
        let request = HeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(member_id)
            .with_generation_id(self.generation);
        match self.send_request(4, &request, |response| response.error_code).await {
            Err(Failure::Final(error)) => Err(stop_of(Failure::Final(error))),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn commit(&mut self) -> Result<(), Stop> {
        let recorder = self.clients.recorder.clone();
        let offsets: Vec<(i32, i64)> = self
            .positions
            .iter()
            .filter(|(_, position)| !position.is_committed)
            .map(|(partition, position)| (*partition, position.next))
            .collect();
        if offsets.is_empty() {
            return Ok(());
        }
        let partition = |(partition, offset): &(i32, i64)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
                .with_committed_leader_epoch(self.positions[partition].epoch.map_or(-1, |epoch| epoch.0))
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text(&self.clients.cluster.topics[usize::from(self.topic)].name))
            .with_partitions(offsets.iter().map(partition).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone().unwrap_or_default())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![topic]);
        let start_ms = recorder.now_ms();
        // All or none of a group's offsets are committed.
        let responses = self.send_request(8, &request, |response| response.topics[0].partitions[0].error_code).await;
        let time_ms = recorder.now_ms();
        for (partition, offset) in offsets {
            let partition_key = PartitionKey { topic: self.topic, partition };
            match &responses {
                Ok(_) => {
                    recorder.record(Event::CommitAcked { start_ms, time_ms, partition_key, offset });
                    if let Some(position) = self.positions.get_mut(&partition) {
                        position.is_committed = position.next == offset;
                    }
                }
                Err(Failure::Final(_)) => {}
                Err(failure) => {
                    let error = format!("{failure:?}");
                    recorder.record(Event::CommitUnknown { start_ms, time_ms, partition_key, offset, error });
                }
            }
        }
        match responses {
            Err(failure @ Failure::Final(_)) => Err(stop_of(failure)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn leave(&mut self) {
        let Some(id) = self.id.take() else { return };
        let member = MemberIdentity::default().with_member_id(id);
        let request = LeaveGroupRequest::default().with_group_id(self.group.clone()).with_members(vec![member]);
        // If the request is lost, the session timeout removes the member.
        let _ = self.send_request(5, &request, |response| response.error_code).await;
    }
}

/// Maps a failure to the member's reaction.
fn stop_of(failure: Failure) -> Stop {
    match failure {
        Failure::Final(ResponseError::UnknownMemberId) => Stop::Lost,
        _ => Stop::Rejoin,
    }
}

/// Fetches the committed offsets once; `None` if there was no response.
pub(super) async fn send_request(
    clients: &Clients,
    node: &mut usize,
    topic: u16,
    partitions: &[i32],
) -> Option<Vec<Option<i64>>> {
    let Clients { cluster, recorder, .. } = clients;
    let (name, start_ms) = (&cluster.topics[usize::from(topic)].name, recorder.now_ms());
    let Ok(offsets) = cluster.committed_offsets(*node, &group_of(topic), name, partitions).await else {
        *node = cluster.after(*node);
        sleep(PAUSE).await;
        return None;
    };
    let time_ms = recorder.now_ms();
    for (partition, offset) in partitions.iter().zip(&offsets) {
        let partition_key = PartitionKey { topic, partition: *partition };
        recorder.record(Event::CommittedRead { start_ms, time_ms, partition_key, offset: *offset });
    }
    Some(offsets)
}

fn all_partitions(clients: &Clients, topic: u16) -> Vec<i32> {
    (0..clients.cluster.topics[usize::from(topic)].partition_count).collect()
}

async fn run_offset_observer(clients: Clients, topic: u16) {
    let (mut node, partitions) = (0, all_partitions(&clients, topic));
    while clients.phase.get() == Phase::Load {
        // The next query uses another node.
        let _ = send_request(&clients, &mut node, topic, &partitions).await;
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Fetches all committed offsets at the end of the run.
pub async fn query_all(clients: &Clients) {
    for topic in 0..clients.cluster.topics.len() as u16 {
        let (mut node, partitions) = (0, all_partitions(clients, topic));
        let end = Instant::now() + super::RECOVERY;
        while send_request(clients, &mut node, topic, &partitions).await.is_none() {
            if Instant::now() >= end {
                clients.report(format!("cannot fetch the committed offsets of {}", group_of(topic).0));
                break;
            }
        }
    }
}

/// Waits until each group has consumed and committed everything. Producers have stopped and members are running.
pub async fn drain(clients: &Clients) {
    let end = Instant::now() + super::RECOVERY;
    for partition_key in super::partition_keys(&clients.cluster) {
        let (mut coordinator, mut leader) = (0, 0);
        loop {
            let committed =
                send_request(clients, &mut coordinator, partition_key.topic, &[partition_key.partition]).await;
            let committed = committed.map(|committed| committed[0].unwrap_or(0));
            let read = match committed {
                Some(committed) => clients.cluster.read(leader, partition_key, committed).await.ok(),
                None => None,
            };
            match read {
                Some(read) if committed >= Some(read.high_watermark) => break,
                Some(_) => sleep(COMMIT_EVERY).await,
                None => leader = clients.cluster.after(leader),
            }
            if Instant::now() >= end {
                clients.report(format!(
                    "{} is stuck at {committed:?} of {partition_key:?}",
                    group_of(partition_key.topic).0
                ));
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
