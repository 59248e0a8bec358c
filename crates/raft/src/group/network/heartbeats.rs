//! The leader's side of the heartbeat lanes. The broker groups of a shard share one lane per node, and their heartbeats
//! go out in one write. Their renewals go out in one frame.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use duolog_node::Tasks;
use duolog_types::NodeId;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::renewals::Renewal;
use crate::group::followers::in_sync::InSyncTracker;
use crate::group::followers::lease::Support;
use crate::transport::codec::{self, proto};
use crate::transport::dialer::Address;
use crate::transport::lane::{Event, Lane};
use crate::types::type_config::TypeConfig;

/// A node's id, incarnation and address.
type Target = (NodeId, String, Address);
type Reply = oneshot::Sender<Result<proto::AppendReply, String>>;

struct Heartbeat {
    group: u32,
    replica: u64,
    in_sync: Arc<InSyncTracker>,
    request: AppendEntriesRequest<TypeConfig>,
    reply: Reply,
}

enum Request {
    Heartbeat(Heartbeat),
    Renewal(Renewal),
}

/// The heartbeat lanes of one shard.
#[derive(Default)]
pub(crate) struct HeartbeatLanes(Mutex<BTreeMap<Target, mpsc::WeakUnboundedSender<Request>>>);

/// A handle to a lane. The lane is closed with its last handle.
pub(super) struct HeartbeatLane(mpsc::UnboundedSender<Request>);

/// A handle that does not keep its lane open.
pub(super) struct WeakHeartbeatLane(mpsc::WeakUnboundedSender<Request>);

impl WeakHeartbeatLane {
    /// Queues a renewal. Returns `false` if the lane is closed.
    pub(super) fn renew(&self, renewal: Renewal) -> bool {
        self.0.upgrade().is_some_and(|sender| sender.send(Request::Renewal(renewal)).is_ok())
    }
}

impl HeartbeatLanes {
    /// Returns the lane to a node. If there is none or it has failed, a task on the current runtime opens one.
    pub(super) fn get<F>(&self, tasks: &Tasks, target: Target, open: impl FnOnce(Address) -> F) -> HeartbeatLane
    where
        F: Future<Output = io::Result<Lane>> + Send + 'static,
    {
        let if_open = |weak: &mpsc::WeakUnboundedSender<Request>| weak.upgrade().filter(|sender| !sender.is_closed());
        let mut lanes = self.0.lock();
        if let Some(sender) = lanes.get(&target).and_then(if_open) {
            return HeartbeatLane(sender);
        }
        lanes.retain(|_, weak| if_open(weak).is_some());
        let (sender, queue) = mpsc::unbounded_channel();
        tasks.spawn("heartbeat-lane", None, run(open(target.2.clone()), queue));
        lanes.insert(target, sender.downgrade());
        HeartbeatLane(sender)
    }
}

impl HeartbeatLane {
    pub(super) fn downgrade(&self) -> WeakHeartbeatLane {
        WeakHeartbeatLane(self.0.downgrade())
    }

    /// Sends a heartbeat and waits for its response. The error says why the lane failed, or that the replica does not run.
    pub(super) async fn send(
        &self,
        group: u32,
        replica: u64,
        in_sync: Arc<InSyncTracker>,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<proto::AppendReply, String> {
        let (reply, response) = oneshot::channel();
        // A failed send drops `reply`.
        let _ = self.0.send(Request::Heartbeat(Heartbeat { group, replica, in_sync, request, reply }));
        response.await.unwrap_or_else(|_| Err("the heartbeat lane was closed".to_owned()))
    }
}

async fn run(opening: impl Future<Output = io::Result<Lane>>, mut queue: mpsc::UnboundedReceiver<Request>) {
    let mut in_flight = BTreeMap::new();
    let served = async { serve(opening.await?, &mut queue, &mut in_flight).await };
    let Err(error) = served.await else { return };
    queue.close();
    let queued = std::iter::from_fn(|| queue.try_recv().ok()).filter_map(|request| match request {
        Request::Heartbeat(heartbeat) => Some(heartbeat.reply),
        Request::Renewal(_) => None,
    });
    for reply in in_flight.into_values().chain(queued) {
        // The heartbeat may have timed out.
        let _ = reply.send(Err(error.to_string()));
    }
}

/// Responses are matched by id. A response to an earlier heartbeat must not extend the lease from a later one's time.
async fn serve(
    mut lane: Lane,
    queue: &mut mpsc::UnboundedReceiver<Request>,
    in_flight: &mut BTreeMap<u64, Reply>,
) -> io::Result<()> {
    let mut id = 0;
    // The frames of renewals with their send times. The follower responds to them in order.
    let mut renewing: VecDeque<(Instant, Vec<Renewal>)> = VecDeque::new();
    let mut trackers: BTreeMap<u32, Arc<InSyncTracker>> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            first = queue.recv() => {
                let Some(first) = first else { return Ok(()) };
                // Each broker group that this node leads holds a handle. Let the others queue their heartbeats.
                if queue.sender_strong_count() > 1 {
                    tokio::task::yield_now().await;
                }
                in_flight.retain(|_, reply| !reply.is_closed());
                let all = std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
                let mut renewals = Vec::new();
                for queued in all {
                    let Heartbeat { group, replica, in_sync, request, reply } = match queued {
                        Request::Heartbeat(heartbeat) if heartbeat.reply.is_closed() => continue,
                        Request::Heartbeat(heartbeat) => heartbeat,
                        Request::Renewal(renewal) => {
                            renewals.push(renewal);
                            continue;
                        }
                    };
                    id += 1;
                    let (mut message, _) = codec::append_to_wire(group, id, &request);
                    if let Some(append) = &mut message.append {
                        append.replica = replica;
                        append.in_sync_replicas.extend(in_sync.replicas(Instant::now()));
                    }
                    lane.send(&message, &[]);
                    trackers.insert(group, in_sync);
                    in_flight.insert(id, reply);
                }
                if !renewals.is_empty() {
                    let message = proto::LaneRequest { append: None, renewals: renewals.iter().map(Renewal::to_wire).collect() };
                    renewing.push_back((Instant::now(), renewals));
                    lane.send(&message, &[]);
                }
            }
            event = lane.next::<proto::LaneResponse>(true) => {
                let Event::Frame(proto::LaneResponse { kind: Some(kind) }, _) = event? else { continue };
                match kind {
                    proto::lane_response::Kind::Reply(mut response) => {
                        let rejection = response.rejection.take();
                        // A response that is too late for Raft still shows the follower's progress.
                        if let Some(in_sync) = trackers.get(&response.group).filter(|_| rejection.is_none()) {
                            in_sync.responded(response.replica, response.applied_next, Instant::now());
                        }
                        if let Some(reply) = in_flight.remove(&response.id) {
                            let _ = reply.send(rejection.map_or(Ok(response), Err));
                        }
                    }
                    proto::lane_response::Kind::Renewed(response) => {
                        let (sent_at, renewals) = renewing.pop_front().ok_or(io::ErrorKind::InvalidData)?;
                        let support = if response.is_full { Support::Follows } else { Support::TakesEntries };
                        let now = Instant::now();
                        for (renewal, _) in renewals.iter().zip(response.accepted).filter(|(_, is_accepted)| *is_accepted) {
                            renewal.accepted(sent_at, now, support);
                        }
                    }
                    proto::lane_response::Kind::Rejection(reason) => return Err(io::Error::other(reason)),
                    proto::lane_response::Kind::Received(_) => {}
                }
            }
        }
    }
}
