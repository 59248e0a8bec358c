#!/usr/bin/env bash
# openraft 0.10.2: a follower's server metrics change with every request of its leader, although its vote, role and membership stay
# the same. The cause is their field last_leader_contact. A task that watches them for a new leader wakes once per request.
# The output seen is $expected below. Needs Rust.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
unset CARGO_TARGET_DIR
cargo init --quiet --name probe --vcs none
cat >> Cargo.toml << 'TOML'
futures-util = "0.3"
openraft = { version = "=0.10.2", default-features = false, features = ["tokio-rt"] }
openraft-macros = "=0.10.2"
openraft-rt = "=0.10.2"
openraft-rt-tokio = "=0.10.2"
tokio = { version = "1", features = ["macros", "rt", "test-util"] }

[profile.dev]
debug = false
TOML
cat > src/main.rs << 'RUST'
use std::collections::BTreeMap;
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
    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, _: ()) -> Io<()> { unreachable!("it gets no snapshot") }
}

/// The follower sends nothing.
struct NoNetwork;

impl RaftNetworkFactory<C> for NoNetwork {
    type Network = Self;
    async fn new_client(&mut self, _: u64, _: &()) -> Self { Self }
}

impl RaftNetworkV2<C> for NoNetwork {
    type SnapshotData = ();
    async fn append_entries(&mut self, _: AppendEntriesRequest<C>, _: RPCOption) -> Result<AppendResult<C>, RPCError<C>> { unreachable!() }
    async fn vote(&mut self, _: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> { unreachable!() }
    async fn full_snapshot(
        &mut self, _: VoteOf<C>, _: SnapshotOf<C, ()>, _: impl Future<Output = ReplicationClosed> + Send + 'static, _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        unreachable!()
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = Store::default();
    let node = Raft::new(2, Arc::new(Config::default().validate()?), NoNetwork, store.clone(), store).await?;
    let heartbeat = async || {
        let vote = VoteOf::<C>::new_committed(1, 1);
        let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        assert!(matches!(node.append_entries(request).await, Ok(Ok(None))));
        sleep(Duration::from_millis(10)).await;
    };
    heartbeat().await;
    let mut metrics = node.server_metrics();
    let mut first = metrics.borrow_and_update().clone();
    let mut wake_ups = 0;
    for _ in 0..100 {
        heartbeat().await;
        wake_ups += u32::from(tokio::time::timeout(Duration::from_millis(1), metrics.changed()).await.is_ok());
    }
    let last = metrics.borrow_watched().clone();
    first.last_leader_contact = last.last_leader_contact;
    println!("100 heartbeats, {wake_ups} wake-ups, all other fields equal: {}", first == last);
    Ok(())
}
RUST
expected="100 heartbeats, 100 wake-ups, all other fields equal: true"
cargo run --quiet | tee seen
diff seen - <<< "$expected"
