//! Backups, the garbage collector and the marker, on a bucket in memory whose requests can be held or refused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::bucket::{BackupError, Collection, JobRequest};
use duolog_bucket::{Bucket, BucketError, ErrorKind, Store};
use duolog_cluster::admin::AdminError;
use duolog_cluster::backup::{RestoreOptions, plan_restore, read_manifest};
use duolog_simulator::{Executor, pass, scenario};
use duolog_state::command::{CatalogCommand, Command};
use duolog_test_broker::{DATA_GROUP, TIMEOUT, TestNode, batch, eventually, tier, topic_ref, until};
use duolog_types::bucket::{BackupPolicy, BackupSummary, BucketState, ObjectId};
use duolog_types::split::SplitReason;
use duolog_types::{FeatureLevel, FlushPolicy, TopicPartition};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::growth::assert_rejected;

const BACKUP: JobRequest = JobRequest::Backup { with_uncommitted: false };

type Contents = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// A request is described as `verb key`. The faults apply to requests that start with their text.
#[derive(Debug, Default)]
pub struct MemoryStore {
    contents: Mutex<Contents>,
    pub refused: Mutex<Option<&'static str>>,
    /// The kind of a refusal; `Denied` by default.
    pub refusal: Mutex<Option<ErrorKind>>,
    /// Listings omit the keys that contain this.
    unlisted: Mutex<Option<&'static str>>,
    /// Also whether a request has arrived.
    held: Mutex<Option<(&'static str, bool)>>,
}

impl MemoryStore {
    fn contents(&self) -> Contents {
        self.contents.lock().clone()
    }

    /// Without the stamps.
    fn keys(&self) -> BTreeSet<String> {
        self.contents().lock().keys().filter(|key| !key.contains("/epochs/")).cloned().collect()
    }

    pub fn bucket(self: &Arc<Self>) -> Option<Bucket> {
        Some(Bucket::new("memory://".to_owned(), self.clone()))
    }

    async fn admit(&self, request: String) -> Result<Contents, BucketError> {
        eventually("the request is released", || {
            let mut held = self.held.lock();
            held.as_mut().filter(|held| request.starts_with(held.0)).map(|held| held.1 = true).is_none()
        })
        .await;
        if self.refused.lock().is_some_and(|start| request.starts_with(start)) {
            return Err(BucketError::new(self.refusal.lock().unwrap_or(ErrorKind::Denied), "refused by the test"));
        }
        Ok(self.contents())
    }

    /// Runs `meanwhile` when `work` is held at a request.
    pub fn interrupt<T>(&self, at: &'static str, work: impl Future<Output = T>, meanwhile: impl FnOnce()) -> T {
        *self.held.lock() = Some((at, false));
        let interruption = async {
            eventually("a request is held", || *self.held.lock() == Some((at, true))).await;
            meanwhile();
            *self.held.lock() = None;
        };
        Executor::of_test().block_on(async { tokio::join!(work, interruption).0 })
    }
}

impl Store for MemoryStore {
    fn put(&self, key: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move {
            self.admit(format!("put {key}")).await?.lock().insert(key, parts.concat().into());
            Ok(())
        })
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        Box::pin(async move {
            let found = self.admit(format!("get {key}")).await?.lock().get(&key).cloned();
            let bytes = found.ok_or_else(|| BucketError::new(ErrorKind::NotFound, "no such object"))?;
            Ok(range.map_or(bytes.clone(), |range| bytes.slice(range.start as usize..range.end as usize)))
        })
    }

    fn list(&self, dir: String) -> BoxFuture<'_, Result<Vec<(String, u64)>, BucketError>> {
        Box::pin(async move {
            let (all, dir) = (self.admit(format!("list {dir}")).await?.lock().clone(), format!("{dir}/"));
            Ok(all
                .iter()
                .filter(|(key, _)| self.unlisted.lock().is_none_or(|part| !key.contains(part)))
                .filter_map(|(key, bytes)| Some((key.strip_prefix(&dir)?.to_owned(), bytes.len() as u64)))
                .collect())
        })
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move {
            self.admit(format!("delete {key}")).await?.lock().remove(&key);
            Ok(())
        })
    }

    fn copy(&self, from: String, to: String) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move { self.put(to, vec![self.get(from, None).await?]).await })
    }
}

/// Starts a node with one record in topic "t". It collects only when the test asks.
fn start(store: &Arc<MemoryStore>) -> TestNode {
    start_with_interval(store, Duration::from_secs(3_600))
}

fn start_with_interval(store: &Arc<MemoryStore>, collect_interval: Duration) -> TestNode {
    let node = TestNode::start_with(&|settings, options| {
        (settings.bucket_collect_interval, settings.retention_check_interval) =
            (collect_interval, Duration::from_millis(50));
        options.bucket = store.bucket();
    });
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    node.produce("t", 0, batch("first"));
    node
}

fn back_up(node: &TestNode) -> BackupSummary {
    node.run(node.operations().bucket().run_job(BACKUP)).unwrap().backup
}

fn verify(node: &TestNode, backup: &BackupSummary) {
    node.run(node.operations().bucket().run_job(JobRequest::Verify { backup_id: backup.id.clone() })).unwrap();
}

fn delete(node: &TestNode, backup: &BackupSummary) -> Result<(), BackupError> {
    node.run(node.operations().bucket().delete_backup(&backup.id))
}

fn published(node: &TestNode) -> Vec<BackupSummary> {
    node.run(node.operations().bucket().list_backups()).unwrap()
}

fn collect(node: &TestNode) -> Result<Collection, BackupError> {
    node.run(node.operations().bucket().collect_garbage())
}

fn collect_twice(node: &TestNode) -> Collection {
    collect(node).and_then(|_| collect(node)).unwrap()
}

fn marker_key(node: &TestNode) -> String {
    node.replication().objects().unwrap().key(node.operations().bucket().state().unwrap().marker.unwrap().id)
}

fn prefix(node: &TestNode) -> String {
    node.replication().identity().get().cluster_id.unwrap()
}

/// The start of the requests for one of the cluster's directories.
fn request(node: &TestNode, verb: &str, dir: &str) -> &'static str {
    format!("{verb} {}/{dir}", prefix(node)).leak()
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, BackupError>, text: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

#[scenario]
fn a_tiered_object_stays_while_its_group_or_a_backup_names_it() {
    let store = Arc::default();
    let node = start(&store);
    let configs = [("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("retention.ms", "-1")];
    node.create_topic("tiered", 1, &configs);
    node.produce("tiered", 0, batch("cold"));
    until("the record is uploaded", || {
        node.operations()
            .render_metrics()
            .lines()
            .any(|line| line.starts_with("duolog_tiered_bytes{") && !line.ends_with(" 0"))
    });
    collect_twice(&node);
    let uploaded = store.keys();
    assert_eq!(uploaded.len(), 2, "the marker and the run");

    let backup = back_up(&node);
    node.run(node.controller().delete_topics(vec![topic_ref("tiered")], TIMEOUT)).remove(0).unwrap();
    assert_eq!(collect_twice(&node).missing_objects, 0);
    assert!(store.keys().is_superset(&uploaded));
    verify(&node, &backup);

    store.contents().lock().retain(|key, _| !uploaded.contains(key) || *key == marker_key(&node));
    assert_eq!(collect(&node).unwrap().missing_objects, 1);
    assert!(node.operations().bucket().problems()[0].contains("missing"));
    assert!(published(&node)[0].damage().is_some());

    delete(&node, &backup).unwrap();
    assert_eq!(collect(&node).unwrap().missing_objects, 0);
    assert_eq!(store.keys(), [marker_key(&node)].into());
}

#[scenario]
fn an_incomplete_listing_loses_no_object() {
    let store: Arc<MemoryStore> = Arc::default();
    let node = start(&store);
    let backup = back_up(&node);
    *store.unlisted.lock() = Some("/data/");
    assert_eq!(collect(&node).unwrap().missing_objects, 0);
    assert!(node.run(node.operations().bucket().adopt_bucket()).unwrap().forgotten.is_empty());
    assert_eq!(published(&node), [backup]);
}

/// Flips a bit of an object, or flips it back.
fn flip(store: &MemoryStore, node: &TestNode, id: ObjectId) {
    let key = node.replication().objects().unwrap().key(id);
    let mut bytes = store.contents().lock()[&key].to_vec();
    bytes[0] ^= 1;
    store.contents().lock().insert(key, bytes.into());
}

fn fail_verification(node: &TestNode, backup: &BackupSummary) {
    assert_fails(
        node.run(node.operations().bucket().run_job(JobRequest::Verify { backup_id: backup.id.clone() })),
        "is corrupt",
    );
}

#[scenario]
fn a_failed_verification_marks_each_backup_with_the_object_on_all_nodes_and_the_next_one_replaces_it() {
    let store: Arc<MemoryStore> = Arc::default();
    let [first, second, verifier] = TestNode::cluster::<3>(&|_, options| options.bucket = store.bucket());
    first.create_topic("t", 1, &[]);
    first.produce("t", 0, batch("v"));
    let backups = [back_up(&first), back_up(&first)];
    let manifest = first.run(read_manifest(&store.bucket().unwrap(), &backups[0])).unwrap();
    let pack = manifest.group(DATA_GROUP).unwrap().packs[0].object.id;
    flip(&store, &first, pack);
    fail_verification(&verifier, &backups[0]);
    drop(verifier);

    let damaged = || Vec::from_iter(published(&second).iter().map(|backup| backup.damage().is_some()));
    assert_eq!(damaged(), [true, true]);
    assert_eq!(second.run(second.operations().bucket().status()).unwrap().problems.len(), 2);
    assert!(!first.operations().render_metrics().contains("\nduolog_backup_age_seconds "));
    verify(&second, &back_up(&second));
    assert!(first.operations().render_metrics().contains("\nduolog_backup_age_seconds "));

    flip(&store, &first, pack);
    verify(&second, &backups[1]);
    assert_eq!(damaged(), [true, false, false]);
}

/// Starts a node with a record in each of three tiered objects. Returns a backup and these objects.
fn back_up_tiered(store: &Arc<MemoryStore>) -> (TestNode, BackupSummary, Vec<ObjectId>) {
    let node = start(store);
    for local_start in 1..=3 {
        node.run(tier(&node, "t", 0, local_start));
        node.produce("t", 0, batch("next"));
    }
    let backup = back_up(&node);
    let manifest = node.run(read_manifest(&store.bucket().unwrap(), &backup)).unwrap();
    let mut ids = Vec::from_iter(manifest.group(DATA_GROUP).unwrap().tiered.iter().map(|object| object.id));
    ids.sort();
    (node, backup, ids)
}

#[scenario]
fn a_backup_with_a_corrupt_tiered_object_is_not_complete() {
    let store = Arc::default();
    let (node, backup, tiered) = back_up_tiered(&store);
    tiered.iter().for_each(|id| flip(&store, &node, *id));
    fail_verification(&node, &backup);
    assert!(back_up(&node).warnings.concat().contains("tiered storage are lost"));
}

#[scenario]
fn a_cluster_restore_outlasts_an_outage_and_continues_after_a_failure() {
    let store: Arc<MemoryStore> = Arc::default();
    let (node, backup, tiered) = back_up_tiered(&store);
    let bucket = store.bucket().unwrap();
    let nodes = duolog_test_broker::cluster_options(node.bucket_dir()).nodes;
    let (options, progress) = (RestoreOptions { nodes, replication_factor: 1, accept_loss: false }, Default::default());
    let plan = || plan_restore(&bucket, &backup, &options, &progress);
    let get = |id| Some(&*format!("get {}", bucket.objects(&backup.prefix).key(id)).leak());

    let before = store.keys();
    *store.refused.lock() = get(*tiered.last().unwrap());
    assert!(node.run(plan()).unwrap_err().message.contains("Repeat the command"));
    *store.refused.lock() = get(tiered[0]);
    let cluster_id = node.run(plan()).unwrap().cluster_id;
    assert!(store.keys().difference(&before).all(|key| key.starts_with(&cluster_id)));

    *store.refusal.lock() = Some(ErrorKind::Unavailable);
    let outage = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        *store.refused.lock() = None;
    };
    assert_ne!(node.run(futures_util::future::join(plan(), outage)).0.unwrap().cluster_id, cluster_id);
}

#[scenario]
fn a_deposed_collector_deletes_nothing_and_late_deletions_hit_only_garbage() {
    let store = Arc::default();
    let node = start(&store);
    delete(&node, &back_up(&node)).unwrap();
    let (objects, epoch) = (node.replication().objects().unwrap(), node.operations().bucket().state().unwrap().epoch);
    let unnamed = node.run(objects.upload(epoch, vec!["unnamed".into()])).unwrap();
    collect(&node).unwrap();
    assert!(store.keys().contains(&objects.key(unnamed.id)), "the object is not fenced yet");

    let garbage = store.keys();
    let raise_epoch = || drop(node.run(node.operations().bucket().adopt_bucket()).unwrap());
    assert_fails(
        store.interrupt(request(&node, "put", "epochs"), node.operations().bucket().collect_garbage(), raise_epoch),
        "has taken over",
    );
    assert!(store.keys().is_superset(&garbage));

    store
        .interrupt(request(&node, "delete", "data"), node.operations().bucket().collect_garbage(), || {
            drop(back_up(&node))
        })
        .unwrap();
    assert!(store.keys().is_disjoint(&garbage));
    verify(&node, &published(&node)[0]);
}

#[scenario]
fn a_backup_reuses_the_uploads_of_an_interrupted_one_after_collections() {
    let store: Arc<MemoryStore> = Arc::default();
    let node = start(&store);
    let (list, bucket) = (request(&node, "list", "data"), node.replication().bucket().unwrap());
    // This writes the marker.
    collect(&node).unwrap();
    // A backup lists the objects again after its last state file.
    let refuse = || *store.refused.lock() = Some(list);
    assert_fails(
        store.interrupt(request(&node, "put", "data"), node.operations().bucket().run_job(BACKUP), refuse),
        "refused",
    );
    *store.refused.lock() = None;
    let uploaded = store.keys();
    collect_twice(&node);
    assert_eq!(store.keys(), uploaded);

    let backup = back_up(&node);
    let manifest = node.run(read_manifest(bucket, &backup)).unwrap();
    let is_reused = |id: ObjectId| uploaded.contains(&bucket.objects(&backup.prefix).key(id));
    assert!(is_reused(manifest.group(DATA_GROUP).unwrap().packs[0].object.id));
    let new = manifest.objects().into_iter().filter(|object| !is_reused(object.id));
    assert_eq!(backup.uploaded_bytes, new.map(|object| object.size_bytes).sum::<u64>());
    verify(&node, &backup);
    delete(&node, &backup).unwrap();
    collect_twice(&node);
    assert_eq!(store.keys(), [marker_key(&node)].into());
}

#[scenario]
fn a_running_backup_saves_its_draft_and_a_corrupt_draft_is_collected() {
    let store: Arc<MemoryStore> = Arc::default();
    let node = start(&store);
    let (put, list) = (request(&node, "put", "data"), request(&node, "list", "data"));
    collect(&node).unwrap();
    *store.held.lock() = Some((put, false));
    let job = node.run(node.operations().bucket().start_job(BACKUP)).unwrap();
    until("the uploads begin", || *store.held.lock() == Some((put, true)));
    *store.held.lock() = Some((list, false));
    pass(Duration::from_secs(11));
    let draft = node.operations().bucket().state().unwrap().draft.unwrap();

    (*store.refused.lock(), *store.held.lock()) = (Some(list), None);
    until("the backup fails", || node.run(node.operations().bucket().job(&job.id)).unwrap().result.is_some());
    *store.refused.lock() = None;
    store.contents().lock().insert(node.replication().objects().unwrap().key(draft.object.id), "torn".into());
    collect_twice(&node);
    assert_eq!(node.operations().bucket().state().unwrap().draft, None);
    assert_eq!(store.keys(), [marker_key(&node)].into());
}

#[scenario]
fn two_clusters_in_one_bucket_delete_only_their_own_objects() {
    let store = Arc::default();
    let (first, second) = (start(&store), start(&store));
    let uncommitted = |node: &TestNode| {
        node.run(node.operations().bucket().run_job(JobRequest::Backup { with_uncommitted: true })).unwrap().backup
    };
    let foreign = back_up(&first);
    uncommitted(&first);
    let mut expected = store.keys();

    let own = [back_up(&second), uncommitted(&second)];
    collect_twice(&second);
    for backup in &own {
        verify(&second, backup);
        delete(&second, backup).unwrap();
        assert!(matches!(delete(&second, backup), Err(BackupError::NotFound(_))));
    }
    assert_fails(delete(&second, &foreign), "belongs to another cluster");
    collect_twice(&second);
    expected.insert(marker_key(&second));
    assert_eq!(store.keys(), expected);
}

#[scenario]
fn nothing_is_uploaded_until_all_nodes_share_the_bucket_and_a_fenced_backup_does_not_count() {
    let stores: [Arc<MemoryStore>; 3] = Default::default();
    let nodes = TestNode::cluster::<3>(&|_, options| options.bucket = stores[options.node_id.0 as usize].bucket());
    let node = &nodes[1];
    assert_fails(node.run(node.operations().bucket().run_job(BACKUP)), "must be shared");
    let policy = BackupPolicy { interval_ms: Some(1_000), ..BackupPolicy::default() };
    assert_fails(node.run(node.operations().bucket().set_policy(policy)), "must be shared");
    assert!(stores.iter().all(|store| store.keys().is_empty()));

    let shared = Contents::default();
    stores.iter().for_each(|store| *store.contents.lock() = shared.clone());
    let backup = back_up(node);
    verify(&nodes[2], &backup);

    // Node 0 leads the system group, so it writes the manifest.
    let raise_epoch = || drop(node.run(node.operations().bucket().adopt_bucket()).unwrap());
    assert_fails(stores[0].interrupt("put", node.operations().bucket().run_job(BACKUP), raise_epoch), "has taken over");
    assert_eq!(published(node), [backup]);
    assert_eq!(nodes[0].operations().bucket().state().unwrap().backups, published(node));
}

#[scenario]
fn an_emptied_bucket_is_reported_and_unused_until_it_is_adopted() {
    let store = Arc::default();
    let node = start_with_interval(&store, Duration::from_millis(100));
    let lost = back_up(&node);
    store.contents().lock().clear();
    until("the check fails", || node.operations().render_metrics().contains("duolog_bucket_failing{work=\"check\"} 1"));
    assert!(node.run(node.operations().bucket().status()).unwrap().problems[0].contains("adopt-bucket"));
    assert_fails(node.run(node.operations().bucket().run_job(BACKUP)), "adopt-bucket");

    assert_eq!(node.run(node.operations().bucket().adopt_bucket()).unwrap().forgotten, [lost.id]);
    verify(&node, &back_up(&node));
    until("the problems end", || node.operations().bucket().problems().is_empty());
}

#[scenario]
fn a_backup_expires_only_after_a_newer_one_is_published() {
    let store = Arc::default();
    let node = start_with_interval(&store, Duration::from_millis(100));
    let set_interval = |interval_ms| {
        node.run(node.operations().bucket().set_policy(BackupPolicy {
            interval_ms,
            keep_count: Some(1),
            keep_ms: None,
        }))
        .unwrap();
    };
    set_interval(Some(3_600_000));
    until("the first scheduled backup is published", || !published(&node).is_empty());
    let first = published(&node);

    *store.refused.lock() = Some("put backups/");
    assert_fails(node.run(node.operations().bucket().run_job(BACKUP)), "refused by the test");
    until("the schedule fails", || {
        node.operations().render_metrics().contains("duolog_bucket_failing{work=\"schedule\"} 1")
    });
    assert_eq!(published(&node), first);

    // The collector completes an expiry whose deletion has failed.
    *store.refused.lock() = Some("delete backups/");
    until("the first backup expires", || !node.operations().bucket().state().unwrap().backups.contains(&first[0]));
    assert_fails(collect(&node), "refused by the test");
    verify(&node, &first[0]);
    *store.refused.lock() = None;
    let second = node.operations().bucket().state().unwrap().backups;
    until("only the second backup is published", || published(&node) == second);

    set_interval(Some(1));
    until("the schedule replaces it", || !published(&node).contains(&second[0]));
}

/// Takes the catalog's row back in time.
fn roll_back(node: &TestNode, older: BucketState) {
    let state = BucketState { version: node.operations().bucket().state().unwrap().version + 1, ..older };
    let command = Command::Catalog(CatalogCommand::PutBucketState(Box::new(state))).encode(FeatureLevel::LATEST);
    node.run(node.replication().system().propose_command(command, FlushPolicy::Now)).unwrap();
}

fn has_other_writer(node: &TestNode) -> bool {
    node.operations().render_metrics().contains("\nduolog_bucket_other_writer 1")
}

#[scenario]
fn a_catalog_that_went_back_deletes_nothing_and_an_adoption_keeps_the_newer_backup() {
    // The older catalog is from before the newer backup, or from during its upload.
    for begun_epochs in [0, 1] {
        let store = Arc::default();
        let node = start(&store);
        let (first, older) = (back_up(&node), node.operations().bucket().state().unwrap());
        node.produce("t", 0, batch("later"));
        let newer = back_up(&node);
        roll_back(&node, BucketState { epoch: older.epoch + begun_epochs, ..older });
        let objects = store.keys();

        // Backups go on, and their epochs do not end the alarm.
        let [_, last] = [back_up(&node), back_up(&node)];
        node.run(
            node.operations().bucket().set_policy(BackupPolicy { keep_count: Some(1), ..BackupPolicy::default() }),
        )
        .unwrap();
        until("the expiry fails", || {
            node.operations().render_metrics().contains("duolog_bucket_failing{work=\"schedule\"} 1")
        });
        assert_fails(collect(&node), "went back in time");
        assert_fails(delete(&node, &first), "went back in time");
        assert_fails(delete(&node, &newer), "went back in time");
        assert!(has_other_writer(&node) && store.keys().is_superset(&objects));

        assert_eq!(node.run(node.operations().bucket().adopt_bucket()).unwrap().adopted, [newer.id.as_str()]);
        assert!(!has_other_writer(&node) && node.operations().bucket().problems().is_empty());
        node.run(node.operations().bucket().set_policy(BackupPolicy { keep_ms: Some(1), ..BackupPolicy::default() }))
            .unwrap();
        let expected = [BackupSummary { is_adopted: true, ..newer }, last];
        until("the other backups expire", || published(&node) == expected);
        collect_twice(&node);
        assert!(!store.keys().is_superset(&objects));
        verify(&node, &expected[0]);
        delete(&node, &expected[0]).unwrap();
    }
}

#[scenario]
fn a_writer_that_begins_the_same_epoch_stops_a_collection_but_late_requests_do_not() {
    let store: Arc<MemoryStore> = Arc::default();
    let node = start(&store);
    let backup = back_up(&node);
    let written = store.contents().lock().clone();
    delete(&node, &backup).unwrap();
    let repeat_puts = || store.contents().lock().extend(written.clone());
    for _ in 0..2 {
        repeat_puts();
        collect(&node).unwrap();
    }
    assert_eq!(store.contents().lock().len(), 2, "the marker and one stamp");

    repeat_puts();
    let garbage = store.keys();
    let stamp_too = || {
        let id = ObjectId { epoch: node.operations().bucket().state().unwrap().epoch, random: 1 };
        store.contents().lock().insert(format!("{}/epochs/{id}", prefix(&node)), Bytes::new());
    };
    assert_fails(
        store.interrupt(request(&node, "put", "epochs"), node.operations().bucket().collect_garbage(), stamp_too),
        "a copy of it",
    );
    assert_eq!(store.keys(), garbage);
}

#[scenario]
fn a_node_that_cannot_read_its_tiered_records_leads_only_if_no_other_can() {
    let (stores, shared) = (<[Arc<MemoryStore>; 3]>::default(), Contents::default());
    stores.iter().for_each(|store| *store.contents.lock() = shared.clone());
    let nodes = TestNode::cluster::<3>(&|settings, options| {
        (settings.bucket_collect_interval, settings.retention_check_interval) =
            (Duration::from_secs(1), Duration::from_millis(50));
        options.bucket = stores[options.node_id.0 as usize].bucket();
    });
    nodes[0].create_topic("t", 1, &[("retention.ms", "-1")]);
    nodes[0].produce("t", 0, batch("cold"));
    nodes[0].run(tier(&nodes[0], "t", 0, 1));
    let outages = || nodes[2].run(nodes[2].operations().bucket().status()).unwrap().outages.len();
    let all_are_fit = || nodes.iter().all(|node| node.replication().fitness().is_fit());

    *stores[0].refused.lock() = Some("");
    let leader = || nodes[2].replication().leader_of(DATA_GROUP).1;
    until("another node leads", || outages() == 1 && leader().is_some_and(|leader| leader.0 != 0));
    stores.iter().for_each(|store| *store.refused.lock() = Some(""));
    until("an outage of the store moves no leader", || outages() == 3 && all_are_fit());
    stores.iter().for_each(|store| *store.refused.lock() = None);
    until("the outage has ended", || outages() == 0 && all_are_fit());
}

#[scenario]
fn no_backup_and_no_collection_spans_a_split() {
    let store = Arc::default();
    let node = start(&store).with_topic("wide", 3);
    collect(&node).unwrap();
    let split = |partition| {
        let result = node.run(node.broker.operations().split(DATA_GROUP, false));
        let Err(AdminError::Busy(reason)) = result else { panic!("{result:?}") };
        assert!(reason.contains("a backup or a garbage collection is in progress"), "{reason}");
        // A node that cannot reach this one does not know whose turn it is.
        let partitions = vec![TopicPartition { topic: node.topic_id("wide"), partition }];
        node.run(node.replication().begin_split(DATA_GROUP, partitions, SplitReason::Manual, None)).unwrap();
        until("the split has ended", || node.replication().topology().running_split().is_none());
    };
    let listing = request(&node, "list", "data");
    assert_fails(
        store.interrupt(listing, node.operations().bucket().collect_garbage(), || split(0)),
        "the split of a broker group",
    );
    assert_fails(
        store.interrupt(listing, node.operations().bucket().run_job(BACKUP), || split(1)),
        "the split of a broker group",
    );
    verify(&node, &back_up(&node));
}

#[scenario]
fn a_repeated_split_goes_before_the_next_backup() {
    let store = Arc::default();
    let node = start(&store).with_topic("wide", 3);
    collect(&node).unwrap();
    let rejected = || {
        node.run(node.broker.operations().split(DATA_GROUP, true)).expect("a dry run needs no turn");
        assert_rejected(&node, DATA_GROUP, "in progress");
    };
    store.interrupt(request(&node, "list", "data"), node.operations().bucket().run_job(BACKUP), rejected).unwrap();
    let backup = async {
        node.operations().bucket().run_job(BACKUP).await.unwrap();
        node.replication().topology().splits.children.len()
    };
    let split = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.broker.operations().split(DATA_GROUP, false).await.unwrap();
    };
    assert_eq!(node.run(futures_util::future::join(backup, split)).0, 1, "the backup did not wait for the split");
}
