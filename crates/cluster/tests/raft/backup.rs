//! What a backup reuses of the previous one. After each backup, its packs are compared with the live batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::backup::{self, BackupRequest, GroupManifest};
use duolog_scheduler::Work;
use duolog_simulator::scenario;
use duolog_types::bucket::{BackupSummary, ObjectRef};
use tokio::time::{sleep, timeout};

use crate::common::{GROUP, Nodes, Settings};
use crate::replicas::four_nodes;
use crate::snapshot::load;

/// Backups through node 1, each based on the previous one.
#[derive(Default)]
struct Series(Option<BackupSummary>);

impl Series {
    fn back_up(&mut self, nodes: &Nodes) -> GroupManifest {
        let live = nodes.recorder(1).live(GROUP);
        let request = BackupRequest { bases: Vec::from_iter(self.0.take()), ..BackupRequest::default() };
        let summary = self.0.insert(nodes.back_up(1, request).unwrap());
        let bucket = nodes.node(1).bucket().unwrap();
        let group = nodes.runtime.block_on(backup::read_manifest(bucket, summary)).unwrap().groups.remove(0);
        assert!(group.packs.is_sorted_by(|a, b| a.entries.end <= b.entries.start), "{group:?}");
        let objects = bucket.objects(&summary.prefix);
        let batches: BTreeMap<_, _> =
            group.packs.iter().flat_map(|pack| nodes.runtime.block_on(pack.download(&objects)).unwrap()).collect();
        for seen in live {
            assert!(batches.get(&seen.location()).is_some_and(|bytes| seen.is_body(bytes)), "entry {}", seen.index);
        }
        group
    }
}

fn packs(group: &GroupManifest) -> Vec<ObjectRef> {
    group.packs.iter().map(|pack| pack.object).collect()
}

fn batch_bytes(group: &GroupManifest) -> u64 {
    group.packs.iter().map(|pack| pack.batch_bytes).sum()
}

#[scenario]
fn packs_are_reused_by_any_replica_unless_they_are_missing_or_half_dead() {
    let (mut nodes, mut series) = (Nodes::led_by(1, Settings::small_segments()), Series::default());
    for round in 0..4 {
        load(&nodes, 1, &format!("short {round}"), 20);
        load(&nodes, 1, &format!("kept {round}"), 1);
    }
    let first = series.back_up(&nodes);
    assert!(first.packs.len() > 4, "{first:?}");
    let unchanged = series.back_up(&nodes);
    assert_eq!((unchanged.node_id, series.0.as_ref().unwrap().uploaded_bytes), (first.node_id, 0));

    assert_ne!(first.node_id.0, 1, "a follower does the work");
    nodes.kill(first.node_id.0);
    load(&nodes, 1, "kept later", 1);
    let (objects, mut expected) = (nodes.node(1).objects().unwrap(), packs(&first));
    nodes.runtime.block_on(objects.delete(expected.remove(2).id)).unwrap();
    let second = series.back_up(&nodes);
    assert!(expected.iter().all(|pack| packs(&second).contains(pack)), "{first:?} {second:?}");

    nodes.running().into_iter().for_each(|id| nodes.recorder(id).release("short"));
    let live_bytes: u64 = nodes.recorder(1).live(GROUP).iter().map(|seen| u64::from(seen.location().size_bytes)).sum();
    assert!(batch_bytes(&second) > 10 * live_bytes && batch_bytes(&series.back_up(&nodes)) < 2 * live_bytes);

    // Without its manifest, the previous backup is of no use.
    nodes.runtime.block_on(objects.delete(series.0.as_ref().unwrap().manifest.id)).unwrap();
    assert_eq!(batch_bytes(&series.back_up(&nodes)), live_bytes);
}

#[scenario]
fn an_incremental_backup_reads_few_of_the_stored_rows() {
    const STORED: u64 = 200;
    let (nodes, mut series) = (Nodes::led_by(1, Settings::small_segments()), Series::default());
    load(&nodes, 1, "stored", STORED);
    let source = series.back_up(&nodes).node_id.0;
    // The cleaner provides the estimates.
    nodes.clean(source);
    load(&nodes, 1, "new", 1);
    let before = nodes.recorder(source).listed_batches(GROUP);
    assert_eq!(series.back_up(&nodes).node_id.0, source);
    let rows = nodes.recorder(source).listed_batches(GROUP) - before;
    assert!((1..STORED / 4).contains(&rows), "{rows} rows");
}

/// From now on, each step of this kind must wait on this node.
fn occupy_scheduler(nodes: &Nodes, id: u64, work: Work) {
    let group = nodes.group(id);
    for _ in 0..group.scheduler().slots() {
        let scheduler = group.scheduler().clone();
        group.spawn("other work", async move {
            loop {
                scheduler.step(work, async { sleep(Duration::from_millis(20)).await }).await;
            }
        });
    }
}

#[scenario]
fn a_backup_waits_for_no_other_work_while_it_pauses_the_cleaner() {
    let nodes = Nodes::led_by(1, Settings::default());
    nodes.write_everywhere("early");
    let groups = [1, 2, 3].map(|id| nodes.group(id));
    let locks = groups.each_ref().map(|group| nodes.runtime.block_on(group.maintenance.cleaner.files.lock()));
    let mut backup = nodes.node(1).write_backup(BackupRequest::default(), Arc::default());
    assert!(nodes.process(1).block_on(async { timeout(Duration::from_secs(2), &mut backup).await }).is_err());

    nodes.running().into_iter().for_each(|id| occupy_scheduler(&nodes, id, Work::Upload));
    nodes.write_everywhere("late");
    let waited = || groups.iter().map(|group| group.scheduler().usage(Work::Upload).waited).sum::<Duration>();
    let before = waited();
    drop(locks);
    nodes.process(1).block_on(backup).unwrap();
    assert!(waited() - before < Duration::from_millis(10), "{:?}", waited() - before);
}

#[scenario]
fn a_backup_yields_to_other_work_only_until_it_is_late() {
    let nodes = Nodes::led_by(1, Settings::small_segments());
    for round in 0..8 {
        load(&nodes, 1, &format!("kept {round}"), 20);
    }
    nodes.running().into_iter().for_each(|id| occupy_scheduler(&nodes, id, Work::Upload));
    let groups = [1, 2, 3].map(|id| nodes.group(id));
    let waited = || groups.iter().map(|group| group.scheduler().usage(Work::Upload).waited).sum::<Duration>();
    let wait_of_backup = |urgent_after| {
        let before = waited();
        nodes.back_up(1, BackupRequest { urgent_after, ..BackupRequest::default() }).unwrap();
        waited() - before
    };
    let unlimited = wait_of_backup(None);
    let limited = wait_of_backup(Some(unlimited / 8));
    assert!(!limited.is_zero() && limited < unlimited / 2, "{limited:?} of {unlimited:?}");
}

#[scenario]
fn a_round_of_the_cleaner_becomes_urgent_when_a_backup_or_a_repair_waits() {
    let mut settings = Settings::small_segments();
    (settings.cleaner.interval_ms, settings.cleaner.pack_idle_ms) = (5_000, 0);
    let nodes = Nodes::led_by(1, settings);
    for round in 0..40 {
        load(&nodes, 1, &format!("short {round}"), 3);
        load(&nodes, 1, &format!("kept {round}"), 1);
    }
    occupy_scheduler(&nodes, 1, Work::Cleaning);
    nodes.recorder(1).release("short");
    let group = nodes.group(1);
    let copied_bytes = |work| group.scheduler().usage(work).bytes;
    nodes.until_true("a round has begun", || copied_bytes(Work::Cleaning) > 0);
    assert_eq!(copied_bytes(Work::UrgentCleaning), 0);
    let _paused = nodes.runtime.block_on(group.maintenance.cleaner.pause());
    assert!(copied_bytes(Work::UrgentCleaning) > 0);
}

#[scenario]
fn frequent_backups_merge_their_small_packs() {
    let (nodes, mut series) = (Nodes::led_by(1, Settings::default()), Series::default());
    for round in 0..12 {
        nodes.write_everywhere(&format!("round {round}"));
        assert!(series.back_up(&nodes).packs.len() <= 9);
    }
}

#[scenario]
fn even_a_partial_backup_needs_a_quorum_of_the_system_group() {
    let mut nodes = four_nodes();
    [1, 2, 3].into_iter().for_each(|id| nodes.kill(id));
    let rejected = nodes.back_up(4, BackupRequest::default()).unwrap_err().to_string();
    assert!(rejected.contains("--with-uncommitted"), "{rejected}");
}
