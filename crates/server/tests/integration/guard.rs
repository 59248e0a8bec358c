//! The power-loss guard with three real processes and a `sync/async` topic. Records acknowledged at *received* survive
//! a power loss on one of the two nodes that had them.
//!
//! ```text
//!   A leads: 1..20 ─┬─ everywhere flushed ── copy of A's replica
//!   C down          │
//!   21..40 ─────────┴─ acknowledged: A and B have received them, A has not flushed them
//!   A loses power: the copy is restored, another boot id;  B is killed
//!   C, then C and A: no leader         (A voted for C: 21..40 would be lost)
//!   B returns: a leader, and 1..40
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::common::{Cluster, DATA_GROUP, Layout, never_within, wait_for};

const TOPIC: &str = "sync-async";
/// The preferred leader of the data group.
const A: u64 = 1;
/// The follower that received everything.
const B: u64 = 0;
/// The follower that was down.
const C: u64 = 2;

const RECORDS: usize = 20;
/// Three maximum election timeouts.
const NOBODY_LEADS: Duration = Duration::from_millis(3 * 2_500);

/// The cleaner would flush the log.
const TIMES: &str = "[log]\nsegment_size_bytes = 1048576\ncleaner_interval_ms = 0\n\
                     [raft]\nheartbeat_interval_ms = 100\nelection_timeout_min_ms = 2000\nelection_timeout_max_ms = 2500\n";

#[test]
fn node_after_power_loss_elects_no_leader_missing_its_entries() {
    let mut cluster = start();
    let mut expected = produce(&cluster, 0);
    wait_until_flushed_everywhere(&cluster);
    let (term, copy) = (term(&cluster, A), tempfile::tempdir().expect("a directory for the copy"));
    copy_dir(&replica_dir(&cluster), copy.path()).expect("A is idle");
    expected.extend(kill_all_with_unflushed_records(&mut cluster));

    let replica = replica_dir(&cluster);
    fs::remove_dir_all(&replica).expect("A's files");
    copy_dir(copy.path(), &replica).expect("the copy is whole");
    cluster.node(A).set_boot("second boot");

    cluster.node_mut(C).start();
    never_within("C leads alone", NOBODY_LEADS, || leads_after(term, &cluster, &[C]));
    cluster.node_mut(A).start();
    wait_for("A is guarded", || is_guarded(&cluster, A));
    never_within("A and C have a leader without B", NOBODY_LEADS, || leads_after(term, &cluster, &[A, C]));
    assert!([A, C].iter().all(|id| rejects_produce(&cluster, *id)));
    assert!(is_guarded(&cluster, A), "nothing has freed A");

    cluster.node_mut(B).start();
    cluster.wait_ready();
    wait_for("A has caught up and is free", || !is_guarded(&cluster, A));
    assert!(self::term(&cluster, A) > term);
    assert_eq!(read(&cluster), expected, "every acknowledged record is there");
}

#[test]
fn a_killed_node_on_the_same_boot_votes_at_once() {
    let mut cluster = start();
    let mut expected = produce(&cluster, 0);
    expected.extend(kill_all_with_unflushed_records(&mut cluster));

    cluster.node_mut(C).start();
    cluster.node_mut(A).start();
    cluster.wait_ready();
    assert!(!is_guarded(&cluster, A));
    assert_eq!(leader(&cluster, C), Some(A), "only A has every record");
    assert_eq!(read(&cluster), expected, "every acknowledged record is there");
}

/// Returns the acknowledged records that C lacks, and that A has not flushed.
fn kill_all_with_unflushed_records(cluster: &mut Cluster) -> Vec<String> {
    cluster.node_mut(C).kill();
    cluster.node(A).hold_flushes();
    let records = produce(cluster, RECORDS);
    cluster.node_mut(A).kill();
    cluster.node_mut(B).kill();
    cluster.node(A).release_flushes();
    records
}

/// Three nodes, led by A, with the topic.
fn start() -> Cluster {
    let mut cluster = Cluster::down(Layout { nodes: 3, broker_groups: 2, tables: TIMES });
    cluster.node_mut(A).allow_flush_holds();
    cluster.node(A).configure(TIMES);
    for id in [A, B, C] {
        cluster.node_mut(id).start();
    }
    cluster.wait_ready();
    let configs = [("duolog.replication", "sync"), ("duolog.flush", "async"), ("flush.ms", "60000")];
    let mut client = cluster.node(A).client();
    client.create_topic(TOPIC, &configs);
    wait_for("A leads", || client.leader(TOPIC) == Some(A));
    cluster
}

/// Produces the next records at A, and returns them once all are acknowledged.
fn produce(cluster: &Cluster, first: usize) -> Vec<String> {
    let produced = cluster.node(A).client().produce_pipelined(TOPIC, first..first + RECORDS);
    for (i, produced) in produced.iter().enumerate() {
        assert_eq!((produced.error_code, produced.offset), (0, (first + i) as i64), "{produced:?}");
    }
    (first..first + RECORDS).map(|i| i.to_string()).collect()
}

fn read(cluster: &Cluster) -> Vec<String> {
    let leader = leader(cluster, C).expect("somebody leads");
    cluster.node(leader).client().fetch_all(TOPIC)
}

/// The data group as a node sees it; null while the node is unreachable.
fn group(cluster: &Cluster, requested: u64) -> serde_json::Value {
    cluster
        .node(requested)
        .cluster_status()
        .map_or(serde_json::Value::Null, |status| status["groups"][DATA_GROUP].clone())
}

fn leader(cluster: &Cluster, requested: u64) -> Option<u64> {
    group(cluster, requested)["leader"].as_u64()
}

fn term(cluster: &Cluster, requested: u64) -> u64 {
    group(cluster, requested)["term"].as_u64().expect("a term")
}

fn replicas(cluster: &Cluster, requested: u64) -> Vec<serde_json::Value> {
    group(cluster, requested)["replicas"].as_array().cloned().unwrap_or_default()
}

fn is_guarded(cluster: &Cluster, requested: u64) -> bool {
    replicas(cluster, requested).iter().any(|replica| replica["node_id"] == requested && replica["guarded"] == true)
}

/// Whether one of the nodes is ready, or knows a leader of a term after `term`. A restarted node still reports the
/// leader of its last term, so only a later term proves an election.
fn leads_after(term: u64, cluster: &Cluster, ids: &[u64]) -> bool {
    ids.iter().any(|id| {
        let group = group(cluster, *id);
        let is_elected = group["leader"].is_u64() && group["term"].as_u64().is_some_and(|now| now > term);
        is_elected || cluster.node(*id).is_healthy()
    })
}

/// A node that does not lead acknowledges nothing.
fn rejects_produce(cluster: &Cluster, id: u64) -> bool {
    let produced = cluster.node(id).client().produce(TOPIC, "refused");
    produced.is_ok_and(|produced| produced.error_code != 0)
}

fn wait_until_flushed_everywhere(cluster: &Cluster) {
    wait_for("every replica has flushed and applied everything", || {
        let replicas = replicas(cluster, A);
        let Some(last) = replicas.first().map(|replica| &replica["last_index"]) else { return false };
        let next = last.as_u64().map(|last| last + 1);
        replicas.iter().all(|replica| {
            &replica["last_index"] == last
                && &replica["flushed_index"] == last
                && replica["applied_next"].as_u64() == next
        })
    });
}

/// A's replica of the data group.
fn replica_dir(cluster: &Cluster) -> PathBuf {
    cluster.node(A).data().join(format!("groups/{DATA_GROUP}"))
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
