//! The leader's side of the heartbeat lanes. The broker groups of a shard share one lane per node, and their heartbeats
//! go out in one write.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use duolog_types::NodeId;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::group::followers::in_sync::InSyncTracker;
use crate::transport::codec::{self, proto};
use crate::transport::dialer::Address;
use crate::transport::lane::{Event, Lane};
use crate::types::type_config::TypeConfig;
use crate::util::tasks::Tasks;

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

/// The heartbeat lanes of one shard.
#[derive(Default)]
pub(crate) struct HeartbeatLanes(Mutex<BTreeMap<Target, mpsc::WeakUnboundedSender<Heartbeat>>>);

/// A handle to a lane. The lane is closed with its last handle.
pub(super) struct HeartbeatLane(mpsc::UnboundedSender<Heartbeat>);

impl HeartbeatLanes {
    /// Returns the lane to a node. If there is none or it has failed, a task on the current runtime opens one.
    pub(super) fn get<F>(&self, tasks: &Tasks, target: Target, open: impl FnOnce(Address) -> F) -> HeartbeatLane
    where
        F: Future<Output = io::Result<Lane>> + Send + 'static,
    {
        let if_open = |weak: &mpsc::WeakUnboundedSender<Heartbeat>| weak.upgrade().filter(|sender| !sender.is_closed());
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
        let _ = self.0.send(Heartbeat { group, replica, in_sync, request, reply });
        response.await.unwrap_or_else(|_| Err("the heartbeat lane was closed".to_owned()))
    }
}

async fn run(opening: impl Future<Output = io::Result<Lane>>, mut queue: mpsc::UnboundedReceiver<Heartbeat>) {
    let mut in_flight = BTreeMap::new();
    let served = async { serve(opening.await?, &mut queue, &mut in_flight).await };
    let Err(error) = served.await else { return };
    queue.close();
    let queued = std::iter::from_fn(|| queue.try_recv().ok()).map(|heartbeat| heartbeat.reply);
    for reply in in_flight.into_values().chain(queued) {
        // The heartbeat may have timed out.
        let _ = reply.send(Err(error.to_string()));
    }
}

/// Responses are matched by id. A response to an earlier heartbeat must not extend the lease from a later one's time.
async fn serve(
    mut lane: Lane,
    queue: &mut mpsc::UnboundedReceiver<Heartbeat>,
    in_flight: &mut BTreeMap<u64, Reply>,
) -> io::Result<()> {
    let mut id = 0;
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
                for Heartbeat { group, replica, in_sync, request, reply } in all.filter(|heartbeat| !heartbeat.reply.is_closed()) {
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
                    proto::lane_response::Kind::Rejection(reason) => return Err(io::Error::other(reason)),
                    proto::lane_response::Kind::Received(_) => {}
                }
            }
        }
    }
}
