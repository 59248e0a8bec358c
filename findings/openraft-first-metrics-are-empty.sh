#!/usr/bin/env bash
# openraft 0.10.0-alpha.37: Raft::new reads the stored vote and membership, but returns before its metrics show them. Until the task
# of the Raft core has run, the metrics have term 0 and no voters, and report no error. A request to the core, such as
# is_initialized, waits for that task. The store below is that of a restarted voter of three, in term 7.
# The output seen is $expected below. Needs Rust.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
unset CARGO_TARGET_DIR
cargo init --quiet --name probe --vcs none
cat >> Cargo.toml << 'TOML'
openraft = { version = "=0.10.0-alpha.37", default-features = false, features = ["tokio-rt"] }
openraft-macros = "=0.10.0-alpha.37"
openraft-rt = "=0.10.0-alpha.37"
openraft-rt-tokio = "=0.10.0-alpha.37"
tokio = { version = "1", features = ["macros", "rt"] }

[profile.dev]
debug = false
TOML
cat > src/main.rs << 'RUST'
use std::io::Result as Io;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::*;
use openraft::storage::*;
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::{Config, Membership, StoredMembership, Vote};

openraft::declare_raft_types!(C: R = (), Node = ());

/// A node whose whole log is in a snapshot. Its timers are off, so it neither writes nor sends.
#[derive(Clone)]
struct Idle(SnapshotMetaOf<C>);

impl RaftLogReader<C> for Idle {
    async fn try_get_log_entries<R>(&mut self, _: R) -> Io<Vec<EntryOf<C>>> { Ok(Vec::new()) }
    async fn read_vote(&mut self) -> Io<Option<VoteOf<C>>> { Ok(Some(Vote::new_committed(7, 2))) }
}

impl RaftLogStorage<C> for Idle {
    type LogReader = Self;
    async fn get_log_reader(&mut self) -> Self { self.clone() }
    async fn get_log_state(&mut self) -> Io<LogState<C>> {
        Ok(LogState { last_purged_log_id: self.0.last_log_id, last_log_id: self.0.last_log_id })
    }
    async fn save_vote(&mut self, _: &VoteOf<C>) -> Io<()> { unreachable!() }
    async fn append<I>(&mut self, _: I, _: IOFlushed<C>) -> Io<()> { unreachable!() }
    async fn truncate_after(&mut self, _: Option<LogIdOf<C>>) -> Io<()> { unreachable!() }
    async fn purge(&mut self, _: LogIdOf<C>) -> Io<()> { unreachable!() }
}

impl RaftSnapshotBuilder<C> for Idle {
    type SnapshotData = ();
    async fn build_snapshot(&mut self) -> Io<SnapshotOf<C, ()>> { Ok(Snapshot { meta: self.0.clone(), snapshot: () }) }
}

impl RaftStateMachine<C> for Idle {
    type SnapshotData = ();
    type SnapshotBuilder = Self;
    async fn applied_state(&mut self) -> Io<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        Ok((self.0.last_log_id, self.0.last_membership.clone()))
    }
    async fn apply<S>(&mut self, _: S) -> Io<()> { unreachable!() }
    async fn get_snapshot_builder(&mut self) -> Self { self.clone() }
    async fn get_current_snapshot(&mut self) -> Io<Option<SnapshotOf<C, ()>>> { self.build_snapshot().await.map(Some) }
    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, _: ()) -> Io<()> { unreachable!() }
}

impl RaftNetworkFactory<C> for Idle {
    type Network = Self;
    async fn new_client(&mut self, _: u64, _: &()) -> Self { self.clone() }
}

type Rpc<T> = Result<T, RPCError<C>>;

impl RaftNetworkV2<C> for Idle {
    type SnapshotData = ();
    async fn append_entries(&mut self, _: AppendEntriesRequest<C>, _: RPCOption) -> Rpc<AppendEntriesResponse<C>> { unreachable!() }
    async fn vote(&mut self, _: VoteRequest<C>, _: RPCOption) -> Rpc<VoteResponse<C>> { unreachable!() }
    async fn full_snapshot(
        &mut self, _: VoteOf<C>, _: SnapshotOf<C, ()>, _: impl Future<Output = ReplicationClosed> + Send + 'static, _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        unreachable!()
    }
}

fn report(node: &Raft<C, Idle>, step: &str) {
    let metrics = node.metrics().borrow_watched().clone();
    let voters: Vec<_> = metrics.membership_config.voter_ids().collect();
    println!("{step}: {:?}, term {}, voters {voters:?}", metrics.running_state, metrics.current_term);
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut meta = SnapshotMetaOf::<C>::default();
    meta.last_log_id = Some(openraft::testing::log_id::<C>(7, 2, 5));
    meta.last_membership = StoredMembership::new(meta.last_log_id, Membership::new_with_defaults(vec![[1, 2, 3].into()], []));
    let (idle, config) = (Idle(meta), Config { enable_tick: false, ..Config::default() }.validate()?);
    let node = Raft::new(1, config.into(), idle.clone(), idle.clone(), idle).await?;
    report(&node, "after Raft::new");
    assert!(node.is_initialized().await?);
    report(&node, "after is_initialized");
    Ok(())
}
RUST
expected="after Raft::new: Ok(()), term 0, voters []
after is_initialized: Ok(()), term 7, voters [1, 2, 3]"
cargo run --quiet | tee seen
diff seen - <<< "$expected"
