//! The leader's side of an append lane. Requests are pipelined, and responses and *received* marks come back in order.
//!
//! openraft sends a request for each move of the commit index. Here the commit index rides on a later append instead,
//! at most once per [`COMMIT_INTERVAL`]. That saves two messages per entry, and followers apply entries in runs.
//! If nothing waits for a follower's apply, the interval is [`LONG_RUN_INTERVAL`].
//! Each request then passes the [`Coalescer`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use duolog_state::EntryKind;
use duolog_state::command::Command;
use duolog_types::BrokerGroupId;
use duolog_types::topology::ReplicaId;
use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep_until};

use super::coalescer::Coalescer;
use super::{GroupNetwork, Sent, last_of, unreachable};
use crate::storage::run_size::RunSize;
use crate::transport::append_lane::AppendLane;
use crate::transport::codec::{self, proto};
use crate::transport::lane::{Event, Frame};
use crate::types::type_config::{AppendResult, RaftEntry, RaftLogId, TypeConfig, term_of};
use crate::types::watermarks::Mark;

/// The least time between two appends that advance the follower's commit index.
const COMMIT_INTERVAL: Duration = Duration::from_millis(4);
/// A commit index that no append has carried is sent alone after this time.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(5);
/// Replaces both times for a long run. Heartbeats carry the commit index too, so they usually end the run earlier.
const LONG_RUN_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a session with a full follower has failed. Any successful request resets openraft's own backoff.
const FULL_DISK_BACKOFF: Duration = Duration::from_millis(250);

/// The leader's end of the lane.
pub(super) type LeaderLane = AppendLane<proto::LaneResponse>;
type Request = AppendEntriesRequest<TypeConfig>;
type Response = Result<AppendResult, RPCError<TypeConfig>>;

/// Decides when the follower learns of a commit.
struct CommitPacer {
    is_system_group: bool,
    /// The commit index that was sent last, and when it last advanced.
    sent: (Option<RaftLogId>, Instant),
    /// The last change of the cluster's metadata. Every node serves metadata, so its commit is sent at once.
    urgent: Option<RaftLogId>,
    /// The end of the last request that had anything but a few batches. No long run begins before its commit is sent.
    prompt: Option<RaftLogId>,
    /// The entries since the commit index last advanced.
    run: RunSize,
    /// Whether the follower's last response said that its state is being read.
    has_readers: bool,
    /// A request with the newest commit index and no entries, and since when a commit index is delayed.
    delayed: Option<(Request, Instant)>,
}

fn has_batches(entry: &RaftEntry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.kind == EntryKind::Batches)
}

fn has_pop_updates(entry: &RaftEntry) -> bool {
    let EntryPayload::Normal(proposal) = &entry.payload else { return false };
    proposal.kind == EntryKind::Command && Command::is_pop(&proposal.body)
}

impl CommitPacer {
    /// The session's first request is sent unchanged.
    fn new(is_system_group: bool, first: &Request, now: Instant) -> Self {
        // The entries before the session may be changes of metadata too.
        let urgent = last_of(first).filter(|_| is_system_group);
        Self {
            is_system_group,
            sent: (first.leader_commit, now),
            urgent,
            prompt: last_of(first),
            run: RunSize::default(),
            has_readers: false,
            delayed: None,
        }
    }

    /// Returns what to send now in place of `request`.
    fn pace(&mut self, mut request: Request, now: Instant) -> Option<Request> {
        if self.is_system_group
            && let Some(entry) = request.entries.iter().rfind(|entry| !has_batches(entry))
        {
            self.urgent = Some(entry.log_id);
        }
        let size = request.entries.iter().map(RunSize::of).fold(RunSize::default(), RunSize::plus);
        if size.reaches(RunSize::FOLLOWER_MAX) || !request.entries.iter().all(has_batches) {
            self.prompt = last_of(&request);
        }
        self.run = self.run.plus(size);
        let (sent, sent_at) = self.sent;
        if request.leader_commit <= sent {
            return Some(request);
        }
        let interval = if self.is_in_long_run() { LONG_RUN_INTERVAL } else { COMMIT_INTERVAL };
        if self.is_urgent() || !request.entries.is_empty() && now >= sent_at + interval {
            self.run = size;
            self.delayed = None;
            self.sent = (request.leader_commit, now);
            return Some(request);
        }
        let alone = Request {
            vote: request.vote,
            prev_log_id: last_of(&request),
            leader_commit: std::mem::replace(&mut request.leader_commit, sent),
            entries: Vec::new(),
        };
        self.delayed = Some((alone, self.delayed.as_ref().map_or(now, |(_, since)| *since)));
        (!request.entries.is_empty()).then_some(request)
    }

    /// Whether the commit of a change of metadata is still to be sent.
    fn is_urgent(&self) -> bool {
        self.sent.0 < self.urgent
    }

    /// Whether the follower has only a few batches to apply, and nothing waits for them.
    fn is_in_long_run(&self) -> bool {
        !self.has_readers && self.sent.0 >= self.prompt && !self.run.reaches(RunSize::FOLLOWER_MAX)
    }

    fn due(&self) -> Option<Instant> {
        let delay = if self.is_in_long_run() { LONG_RUN_INTERVAL } else { COMMIT_DELAY_MAX };
        self.delayed.as_ref().map(|(_, since)| *since + delay)
    }

    fn take_delayed(&mut self, now: Instant) -> Option<Request> {
        let (request, _) = self.delayed.take()?;
        self.run = RunSize::default();
        self.sent = (request.leader_commit, now);
        Some(request)
    }
}

/// One of openraft's replication sessions.
pub(super) struct Session<S> {
    shared: Arc<GroupNetwork>,
    target: u64,
    lane: LeaderLane,
    /// openraft's requests; `None` once they have ended.
    input: Option<S>,
    /// Whether the next request has been polled. Its log read must then finish, because openraft's purge waits for it.
    is_awaiting_input: bool,
    /// In send order, which is also the response order.
    in_flight: VecDeque<Sent>,
    pacer: CommitPacer,
    coalescer: Coalescer,
    hold_ended: watch::Receiver<()>,
    /// Expires when the pacer or the coalescer is due.
    timer: Pin<Box<Sleep>>,
    /// The leader's commit index, as of openraft's last request.
    committed: Option<RaftLogId>,
    /// The last index that the follower acknowledged.
    acknowledged: u64,
    purging: watch::Receiver<u64>,
    /// Raft has rejected a request, so the responses to later ones are useless.
    is_rejected: bool,
    has_failed: bool,
}

/// Resolves when a purge past the follower's log is requested. Ignores earlier requests, which may have completed.
async fn left_behind(purging: &mut watch::Receiver<u64>, acknowledged: u64) {
    while purging.changed().await.is_ok() {
        if *purging.borrow_and_update() > acknowledged {
            return;
        }
    }
    std::future::pending::<()>().await;
}

fn network_error(reason: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(reason))
}

impl<S: Stream<Item = Request> + Unpin> Session<S> {
    pub(super) fn new(
        shared: Arc<GroupNetwork>,
        target: u64,
        lane: LeaderLane,
        purging: watch::Receiver<u64>,
        first: Request,
        input: S,
    ) -> Self {
        let now = Instant::now();
        let mut session = Self {
            pacer: CommitPacer::new(BrokerGroupId(shared.group).is_system(), &first, now),
            hold_ended: shared.marks.hold_ended(),
            shared,
            target,
            lane,
            input: Some(input),
            is_awaiting_input: false,
            in_flight: VecDeque::new(),
            coalescer: Coalescer::new(now),
            timer: Box::pin(sleep_until(now)),
            committed: first.leader_commit,
            acknowledged: first.prev_log_id.map_or(0, |id| id.index),
            purging,
            is_rejected: false,
            has_failed: false,
        };
        session.send(Some(first));
        session
    }

    /// Whether no further response will come.
    pub(super) fn has_ended(&self) -> bool {
        self.has_failed || self.is_rejected || self.input.is_none() && self.in_flight.is_empty()
    }

    /// The lane, if the next session can use it.
    pub(super) fn into_idle_lane(self) -> Option<LeaderLane> {
        (!self.has_failed && self.in_flight.is_empty()).then_some(self.lane)
    }

    /// Sends requests until the next response arrives. `None` if the session has ended.
    pub(super) async fn next(&mut self) -> Option<Response> {
        while !self.has_ended() {
            if let Some(response) = self.step().await.transpose() {
                self.has_failed = response.is_err();
                if self.has_failed && self.shared.lease.is_full(self.target) {
                    tokio::time::sleep(FULL_DISK_BACKOFF).await;
                }
                return Some(response);
            }
        }
        None
    }

    async fn step(&mut self) -> Result<Option<AppendResult>, RPCError<TypeConfig>> {
        // A follower's readers need the committed entries too.
        let held_until = self.coalescer.due(self.committed.filter(|_| !self.pacer.has_readers));
        let due = self.pacer.due().into_iter().chain(held_until).min();
        if let Some(due) = due.filter(|due| *due != self.timer.deadline()) {
            self.timer.as_mut().reset(due);
        }
        self.is_awaiting_input = self.input.is_some() && (self.is_awaiting_input || self.lane.has_room());
        let input = &mut self.input;
        tokio::select! {
            biased;
            request = async { input.as_mut()?.next().await }, if self.is_awaiting_input => match request {
                Some(request) => {
                    self.is_awaiting_input = false;
                    self.shared.check_disk_space(self.target, &request)?;
                    self.on_request(request);
                }
                None => {
                    self.input = None;
                    self.release_commit();
                    self.release_entries();
                }
            },
            () = &mut self.timer, if due.is_some() => {
                self.release_commit();
                if due == held_until {
                    self.release_entries();
                }
            }
            Ok(()) = self.hold_ended.changed(), if held_until.is_some() => self.release_entries(),
            () = left_behind(&mut self.purging, self.acknowledged) => {
                return Err(network_error(format!("node {} is behind the purge mark and needs a snapshot", ReplicaId(self.target).node())));
            }
            event = self.lane.next(true) => match event.map_err(network_error)? {
                Event::Frame(proto::LaneResponse { kind: Some(kind) }, _) => return self.on_frame(kind),
                Event::Frame(..) | Event::Drained => {}
            },
        }
        Ok(None)
    }

    fn on_request(&mut self, request: Request) {
        let now = Instant::now();
        self.committed = request.leader_commit;
        let is_sync = |entry: &RaftEntry| {
            has_pop_updates(entry) || has_batches(entry) && !self.shared.log_observer.is_awaited(&entry.log_id)
        };
        let may_wait =
            request.entries.iter().all(is_sync) && !self.pacer.is_urgent() && !self.shared.marks.are_all_awaited(now);
        let request = self.pacer.pace(request, now).and_then(|request| self.coalescer.push(request, may_wait, now));
        self.send(request);
    }

    /// Sends the delayed commit index, or adds it to the held entries.
    fn release_commit(&mut self) {
        let now = Instant::now();
        let request = self.pacer.take_delayed(now).and_then(|request| self.coalescer.push(request, true, now));
        self.send(request);
    }

    fn release_entries(&mut self) {
        let request = self.coalescer.take();
        self.send(request);
    }

    fn send(&mut self, request: Option<Request>) {
        let Some(request) = request else { return };
        self.in_flight.push_back(Sent::now(&request));
        let (message, bodies) = codec::append_to_wire(self.shared.group, 0, &request);
        let frame = Frame::with_checksum(&message, bodies, |crc, bodies| {
            for (entry, body) in request.entries.iter().zip(bodies) {
                self.shared.checksums.update(crc, entry.log_id, body);
            }
        });
        self.lane.queue(frame);
    }

    fn on_frame(&mut self, kind: proto::lane_response::Kind) -> Result<Option<AppendResult>, RPCError<TypeConfig>> {
        let reply = match kind {
            proto::lane_response::Kind::Reply(reply) => reply,
            proto::lane_response::Kind::Rejection(reason) => return Err(unreachable(reason)),
            proto::lane_response::Kind::Renewed(_) => return Err(network_error("response without a matching request")),
            proto::lane_response::Kind::Received(id) => {
                self.shared.marks.update(self.target, Mark { term: id.term, index: id.index });
                return Ok(None);
            }
        };
        self.pacer.has_readers = reply.has_readers;
        let sent = self.in_flight.pop_front().ok_or_else(|| network_error("response without a matching request"))?;
        let result = self.shared.decode_response(self.target, &reply, &sent)?;
        if let Ok(Some(flushed)) = &result {
            self.shared.marks.update(self.target, Mark { term: term_of(flushed), index: flushed.index });
            self.acknowledged = self.acknowledged.max(flushed.index);
        }
        if result.is_ok() && sent.last != sent.prev {
            let request = self.coalescer.flushed(sent.last, self.committed);
            self.send(request);
        }
        self.is_rejected = result.is_err();
        Ok(Some(result))
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::FlushPolicy;

    use super::*;
    use crate::types::type_config::{Proposal, RaftVote, raft_log_id};

    /// A request after entry `prev`, with at most one entry.
    fn request(prev: u64, kind: Option<EntryKind>, commit: u64) -> Request {
        let entry = |kind| RaftEntry {
            log_id: raft_log_id(1, prev + 1),
            payload: EntryPayload::Normal(Proposal { kind, flush: FlushPolicy::Now, body: bytes::Bytes::new() }),
        };
        Request {
            vote: RaftVote::new_committed(1, 0),
            prev_log_id: Some(raft_log_id(1, prev)),
            leader_commit: Some(raft_log_id(1, commit)),
            entries: kind.map(entry).into_iter().collect(),
        }
    }

    /// The last index and the commit index of a request.
    fn indexes(request: Option<Request>) -> Option<(u64, u64)> {
        request.map(|request| (last_of(&request).unwrap().index, request.leader_commit.unwrap().index))
    }

    #[test]
    fn the_commit_index_rides_on_an_append_or_follows_alone() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let batches = Some(EntryKind::Batches);
        let mut pacer = CommitPacer::new(false, &request(0, batches, 0), start);
        pacer.has_readers = true;
        assert_eq!(indexes(pacer.pace(request(1, None, 1), at(1))), None);
        assert_eq!(indexes(pacer.pace(request(1, batches, 1), at(2))), Some((2, 0)));
        assert_eq!(pacer.due(), Some(at(1) + COMMIT_DELAY_MAX));
        assert_eq!(indexes(pacer.pace(request(2, batches, 2), at(4))), Some((3, 2)));
        assert_eq!(pacer.due(), None);
        assert_eq!(indexes(pacer.pace(request(3, None, 3), at(5))), None);
        assert_eq!(indexes(pacer.pace(request(3, batches, 3), at(6))), Some((4, 2)));
        assert_eq!(indexes(pacer.take_delayed(at(10))), Some((4, 3)), "it follows the last append");
    }

    #[test]
    fn a_long_run_ends_by_time_or_size_or_with_a_command() {
        // An entry every 10 ms. The last column is the first entry that carries a commit index.
        for (kind, batches, bytes, expected) in [
            (EntryKind::Batches, 1_u32, 100, 10),
            (EntryKind::Batches, 32, 100, 4),
            (EntryKind::Batches, 1, 100 << 10, 3),
            (EntryKind::Command, 0, 100, 2),
        ] {
            let start = Instant::now();
            let mut pacer = CommitPacer::new(false, &request(0, None, 0), start);
            let mut body = vec![0_u8; bytes];
            body[4..8].copy_from_slice(&batches.to_be_bytes());
            let found = (1..20_u64).find(|&index| {
                let mut append = request(index - 1, Some(kind), index - 1);
                append.entries[0].payload =
                    EntryPayload::Normal(Proposal { kind, flush: FlushPolicy::Now, body: body.clone().into() });
                indexes(pacer.pace(append, start + Duration::from_millis(10 * index))) != Some((index, 0))
            });
            assert_eq!(found, Some(expected), "{kind:?} {batches} {bytes}");
        }
    }

    #[test]
    fn a_reader_shortens_the_delay_of_a_commit_index() {
        let now = Instant::now();
        let mut pacer = CommitPacer::new(false, &request(0, None, 0), now);
        assert!(pacer.pace(request(0, Some(EntryKind::Batches), 0), now).is_some());
        assert!(pacer.pace(request(1, None, 1), now).is_none());
        assert_eq!(pacer.due(), Some(now + LONG_RUN_INTERVAL));
        pacer.has_readers = true;
        assert_eq!(pacer.due(), Some(now + COMMIT_DELAY_MAX));
    }

    #[test]
    fn a_change_of_metadata_is_committed_at_once() {
        for (is_system_group, kind, is_sent) in
            [(true, EntryKind::Command, true), (true, EntryKind::Batches, false), (false, EntryKind::Command, false)]
        {
            let now = Instant::now();
            let mut pacer = CommitPacer::new(is_system_group, &request(1, None, 1), now);
            assert!(pacer.pace(request(1, Some(kind), 1), now).is_some());
            assert_eq!(pacer.pace(request(2, None, 2), now).is_some(), is_sent, "{is_system_group} {kind:?}");
        }
    }
}
