#!/usr/bin/env bash
# openraft 0.10.0-alpha.37: a leader postpones a purge of entries that are in flight to a follower. If the node loses its leadership
# before that follower responds, the purge does not run. Requesting the same purge again returns Ok and does nothing, because it counts
# as scheduled. A newer snapshot resumes it. Three nodes run in one process, and each wait is a minute of simulated time.
# The output seen is $expected below. Needs Rust.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
unset CARGO_TARGET_DIR
cargo init --quiet --name probe --vcs none
cat >> Cargo.toml << 'TOML'
futures-util = "0.3"
openraft = { version = "=0.10.0-alpha.37", default-features = false, features = ["tokio-rt"] }
openraft-macros = "=0.10.0-alpha.37"
openraft-rt = "=0.10.0-alpha.37"
openraft-rt-tokio = "=0.10.0-alpha.37"
tokio = { version = "1", features = ["macros", "rt", "test-util"] }

[profile.dev]
debug = false
TOML
cat > src/main.rs << 'RUST'
use std::collections::{BTreeMap, BTreeSet};
use std::io::Result as Io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::*;
use openraft::storage::*;
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::{Config, EntryPayload, StoredMembership};
use tokio::time::sleep;

openraft::declare_raft_types!(C: R = (), Node = ());

#[derive(Default)]
struct Data {
    vote: Option<VoteOf<C>>,
    log: BTreeMap<u64, EntryOf<C>>,
    purged: Option<LogIdOf<C>>,
    applied: SnapshotMetaOf<C>,
    snapshot: Option<SnapshotOf<C, ()>>,
}

/// The log and the state machine of one node.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<Data>>);

impl Store {
    fn data(&self) -> MutexGuard<'_, Data> { self.0.lock().unwrap() }
}

impl RaftLogReader<C> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> Io<Vec<EntryOf<C>>> {
        Ok(self.data().log.range(range).map(|(_, entry)| entry.clone()).collect())
    }
    async fn read_vote(&mut self) -> Io<Option<VoteOf<C>>> { Ok(self.data().vote) }
}

impl RaftLogStorage<C> for Store {
    type LogReader = Self;
    async fn get_log_reader(&mut self) -> Self { self.clone() }
    async fn get_log_state(&mut self) -> Io<LogState<C>> {
        let data = self.data();
        let last_log_id = data.log.values().last().map(|entry| entry.log_id).or(data.purged);
        Ok(LogState { last_purged_log_id: data.purged, last_log_id })
    }
    async fn save_vote(&mut self, vote: &VoteOf<C>) -> Io<()> { Ok(self.data().vote = Some(*vote)) }
    async fn append<I: IntoIterator<Item = EntryOf<C>>>(&mut self, entries: I, flushed: IOFlushed<C>) -> Io<()> {
        self.data().log.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        Ok(flushed.io_completed(Ok(())))
    }
    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> Io<()> {
        Ok(self.data().log.retain(|index, _| Some(*index) <= last.map(|id| id.index)))
    }
    async fn purge(&mut self, last: LogIdOf<C>) -> Io<()> {
        self.data().purged = Some(last);
        Ok(self.data().log.retain(|index, _| *index > last.index))
    }
}

impl RaftSnapshotBuilder<C> for Store {
    type SnapshotData = ();
    async fn build_snapshot(&mut self) -> Io<SnapshotOf<C, ()>> {
        let meta = self.data().applied.clone();
        Ok(self.data().snapshot.insert(Snapshot { meta, snapshot: () }).clone())
    }
}

impl RaftStateMachine<C> for Store {
    type SnapshotData = ();
    type SnapshotBuilder = Self;
    async fn applied_state(&mut self) -> Io<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        let applied = self.data().applied.clone();
        Ok((applied.last_log_id, applied.last_membership))
    }
    async fn apply<S: Stream<Item = Io<EntryResponder<C>>> + Unpin + Send>(&mut self, mut entries: S) -> Io<()> {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.data().applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(members) = entry.payload {
                self.data().applied.last_membership = StoredMembership::new(Some(entry.log_id), members);
            }
            responder.into_iter().for_each(|responder| responder.send(()));
        }
        Ok(())
    }
    async fn get_snapshot_builder(&mut self) -> Self { self.clone() }
    async fn get_current_snapshot(&mut self) -> Io<Option<SnapshotOf<C, ()>>> { Ok(self.data().snapshot.clone()) }
    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, _: ()) -> Io<()> { unreachable!("no node falls that far behind") }
}

/// A connection to one node of the cluster.
#[derive(Clone, Default)]
struct Link {
    nodes: Arc<Mutex<BTreeMap<u64, Raft<C, Store>>>>,
    target: u64,
}

impl Link {
    fn node(&self) -> Raft<C, Store> { self.nodes.lock().unwrap()[&self.target].clone() }
}

impl RaftNetworkFactory<C> for Link {
    type Network = Self;
    async fn new_client(&mut self, target: u64, _: &()) -> Self { Self { target, ..self.clone() } }
}

type Rpc<T> = Result<T, RPCError<C>>;

impl RaftNetworkV2<C> for Link {
    type SnapshotData = ();
    async fn append_entries(&mut self, request: AppendEntriesRequest<C>, _: RPCOption) -> Rpc<AppendEntriesResponse<C>> {
        sleep(Duration::from_millis(if self.target == 3 { 300 } else { 1 })).await;
        Ok(self.node().append_entries(request).await.unwrap())
    }
    async fn vote(&mut self, request: VoteRequest<C>, _: RPCOption) -> Rpc<VoteResponse<C>> {
        Ok(self.node().vote(request).await.unwrap())
    }
    async fn transfer_leader(&mut self, request: TransferLeaderRequest<C>, _: RPCOption) -> Rpc<TransferLeaderResponse<C>> {
        Ok(self.node().handle_transfer_leader(request).await.unwrap())
    }
    async fn full_snapshot(
        &mut self, _: VoteOf<C>, _: SnapshotOf<C, ()>, _: impl Future<Output = ReplicationClosed> + Send + 'static, _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        unreachable!("no node falls that far behind")
    }
}

async fn report(node: &Raft<C, Store>, step: &str, wait: Duration) {
    sleep(wait).await;
    let metrics = node.metrics().borrow_watched().clone();
    let [snapshot, purged] = [metrics.snapshot, metrics.purged].map(|id| id.map(|id| id.index));
    println!("{step}: {:?}, snapshot {snapshot:?}, purged {purged:?}", metrics.state);
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (moment, minute) = (Duration::from_millis(10), Duration::from_secs(60));
    let config = Config { heartbeat_interval: 1000, election_timeout_min: 5000, election_timeout_max: 6000, ..Config::default() };
    let config = Arc::new(config.validate()?);
    for hands_over in [false, true] {
        let link = Link { target: 1, ..Link::default() };
        for id in 1..=3 {
            let store = Store::default();
            let node = Raft::new(id, config.clone(), link.clone(), store.clone(), store).await?;
            link.nodes.lock().unwrap().insert(id, node);
        }
        let node = link.node();
        node.initialize(BTreeSet::from([1, 2, 3])).await?;
        sleep(minute).await;
        // Node 2 commits the entry, which is in flight to node 3 for 300 ms.
        let index = node.client_write("entry".to_owned()).await?.log_id.index;
        node.trigger().snapshot().await?;
        sleep(moment).await;
        node.trigger().purge_log(index).await?;
        report(&node, "purge requested", moment).await;
        if hands_over {
            node.trigger().transfer_leader(2).await?;
            report(&node, "  leadership handed over", minute).await;
            node.trigger().purge_log(index).await?;
            report(&node, "  purge requested again", minute).await;
            node.trigger().snapshot().await?;
            report(&node, "  newer snapshot built", minute).await;
        } else {
            report(&node, "  leadership kept", minute).await;
        }
    }
    Ok(())
}
RUST
expected="purge requested: Leader, snapshot Some(2), purged None
  leadership kept: Leader, snapshot Some(2), purged Some(2)
purge requested: Leader, snapshot Some(2), purged None
  leadership handed over: Follower, snapshot Some(2), purged None
  purge requested again: Follower, snapshot Some(2), purged None
  newer snapshot built: Follower, snapshot Some(3), purged Some(2)"
cargo run --quiet | tee seen
diff seen - <<< "$expected"
