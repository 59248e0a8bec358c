//! The data directories and backups of every feature level work in this build (`docs/reference/compatibility.md`).
//!
//! `tests/golden/level-N.tar.gz` is a cluster of one node. With `WRITE_GOLDEN` set, a missing archive of the highest level is written.
//!
//! ```text
//! bucket/     tiered objects, a full backup and an incremental one
//! killed/     the data directory after SIGKILL: its log is ahead of its state
//! stopped/    the same after another start and a clean shutdown
//! ```
//!
//! `tests/golden/unreleased.tar.gz` is such an archive of level 3, which no release has. It must be rejected.

mod contents;
mod queues;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use duolog_admin_api::Backup;
use duolog_types::FeatureLevel;
use duolog_types::limits::OFFSETS_TOPIC;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use tempfile::TempDir;

use crate::common::{Cluster, Layout, duolog, wait_for};
use crate::upgrades::modification_times;
use contents::{produce, query, read, run};

/// Nothing expires within 300 years.
const TABLES: &str = "[log]\nsegment_size_bytes = 1048576\n\
    [auth]\nsecrets_key = 'the key of the golden cluster, which is no secret'\n\
    [broker]\noffsets_retention_ms = 9_500_000_000_000\nproducer_id_expiration_ms = 9_500_000_000_000\n\
    transactional_id_expiration_ms = 9_500_000_000_000\ngroup_initial_rebalance_delay_ms = 0\n\
    retention_check_interval_ms = 200\ncompaction_check_interval_ms = 200\n\
    offsets_retention_check_interval_ms = 200\nproducer_id_expiration_check_interval_ms = 200\n";
/// With two data groups, the checks also depend on the hash that selects a coordinator.
const LAYOUT: Layout = Layout { nodes: 1, broker_groups: 3, tables: TABLES };
const OBSOLETE_ARCHIVE: &str = "tests/golden/unreleased.tar.gz";
const OBSOLETE_ERROR: &str = "is from a development build (feature level 3)";

#[test]
fn directory_of_a_killed_node_serves_its_contents() {
    levels().for_each(|(level, files)| check_directory(level, files.path(), "killed"));
}

#[test]
fn directory_of_a_stopped_node_serves_its_contents() {
    levels().for_each(|(level, files)| check_directory(level, files.path(), "stopped"));
}

#[test]
fn backup_is_restored_with_its_contents() {
    for (level, files) in levels() {
        let bucket = files.path().join("bucket");
        let mut cluster = Cluster::restore(LAYOUT, &bucket, &backup_ids(&bucket)[1]);
        assert_eq!(read(&cluster, "tail", "%v"), "");
        assert_eq!(query(&cluster, "cluster expiry status")["paused"], true);
        assert_level(&cluster, level);
        contents::check(&mut cluster);
    }
}

#[test]
fn offsets_topic_shows_restored_offsets() {
    let (_, files) = levels().next().unwrap();
    let bucket = files.path().join("bucket");
    let cluster = Cluster::restore(LAYOUT, &bucket, &backup_ids(&bucket)[1]);
    let exists = || cluster.node(0).client().metadata(OFFSETS_TOPIC).unwrap().topics[0].error_code == 0;
    wait_for("the topic exists", exists);
    wait_for("it has records", || {
        // A read of an empty topic to its end may fetch nothing.
        cluster.node(0).client().fetch(OFFSETS_TOPIC, 0, Duration::ZERO).unwrap();
        !read(&cluster, OFFSETS_TOPIC, "%o").is_empty()
    });
}

#[test]
fn directory_of_an_earlier_level_serves_its_contents_after_the_upgrade_and_splits() {
    for (_, files) in levels().filter(|(level, _)| *level < FeatureLevel::LATEST) {
        upgrade_and_split(start_directory(files.path(), "killed"));
    }
}

#[test]
fn backup_of_an_earlier_level_serves_its_contents_after_the_upgrade_and_splits() {
    for (_, files) in levels().filter(|(level, _)| *level < FeatureLevel::LATEST) {
        let bucket = files.path().join("bucket");
        upgrade_and_split(Cluster::restore(LAYOUT, &bucket, &backup_ids(&bucket)[1]));
    }
}

#[test]
fn directory_of_a_development_build_is_rejected_and_left_untouched() {
    let files = unpack(&fs::read(OBSOLETE_ARCHIVE).unwrap());
    for name in ["killed", "stopped"] {
        let mut cluster = Cluster::down(LAYOUT);
        let node = cluster.node_mut(0);
        fs::rename(files.path().join(name), node.data()).unwrap();
        let before = modification_times(&node.data());
        node.start();
        assert_eq!(node.wait_for_end().code(), Some(78));
        assert!(node.output().contains(OBSOLETE_ERROR), "{}", node.output());
        assert_obsolete(&["verify", "--data-dir", node.data().to_str().unwrap()]);
        assert_eq!(modification_times(&node.data()), before);
    }
}

#[test]
fn backup_of_a_development_build_is_rejected_and_left_untouched() {
    let files = unpack(&fs::read(OBSOLETE_ARCHIVE).unwrap());
    let mut cluster = Cluster::down(LAYOUT);
    let bucket = cluster.node(0).bucket_dir();
    fs::rename(files.path().join("bucket"), &bucket).unwrap();
    let before = modification_times(&bucket);
    let summary = fs::read_dir(bucket.join("backups")).unwrap().next().unwrap().unwrap().path();
    let id = summary.file_stem().unwrap().to_str().unwrap();
    let error = Cluster::plan_restore(LAYOUT, &bucket, &[id]).err().unwrap();
    assert!(error.contains(OBSOLETE_ERROR), "{error}");
    assert_eq!(modification_times(&bucket), before);

    // A new cluster may share the bucket.
    cluster.node_mut(0).start();
    cluster.wait_ready();
    cluster.node(0).back_up(&[]);
    assert_obsolete(&[
        "backup",
        "restore",
        id,
        "--topic",
        "tiered",
        "--as",
        "copy",
        "-b",
        &cluster.node(0).http_address(),
    ]);
    let after = modification_times(&bucket);
    for (path, time) in before.iter().filter(|(path, _)| !path.is_dir()) {
        assert_eq!(after.get(path), Some(time), "{}", path.display());
    }
}

fn assert_obsolete(command: &[&str]) {
    let output = duolog(command);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(OBSOLETE_ERROR), "{error}");
}

fn upgrade_and_split(mut cluster: Cluster) {
    run(&cluster, "cluster upgrade --yes");
    assert_level(&cluster, FeatureLevel::LATEST);
    for group in 1..LAYOUT.broker_groups {
        run(&cluster, &format!("cluster split --broker-group {group} --yes"));
    }
    contents::check(&mut cluster);
}

fn start_directory(files: &Path, name: &str) -> Cluster {
    let mut cluster = Cluster::down(LAYOUT);
    let node = cluster.node_mut(0);
    fs::rename(files.join("bucket"), node.bucket_dir()).unwrap();
    fs::rename(files.join(name), node.data()).unwrap();
    let (is_intact, report) = node.verify();
    assert!(is_intact, "{report}");
    node.start();
    cluster.wait_ready();
    cluster
}

fn check_directory(level: FeatureLevel, files: &Path, name: &str) {
    let [full, _] = backup_ids(&files.join("bucket"));
    let mut cluster = start_directory(files, name);
    assert_eq!(read(&cluster, "tail", "%v"), "after the backups;");
    run(&cluster, &format!("backup restore {full} --topic tiered --as copy"));
    assert_eq!(read(&cluster, "copy", "%v"), "a;b;c;");
    assert_level(&cluster, level);
    contents::check(&mut cluster);
}

/// Only `duolog cluster upgrade` may raise a level at which a cluster runs.
fn assert_level(cluster: &Cluster, level: FeatureLevel) {
    let status = || query(cluster, "cluster upgrade --status");
    wait_for("all broker groups have one level", || status()["is_complete"] == true);
    assert_eq!(status()["level"], level.continued().0);
}

/// Oldest first.
fn backups(bucket: &Path) -> Vec<Backup> {
    let output = duolog(&["backup", "list", "--bucket", &format!("file://{}", bucket.display()), "--output", "json"]);
    let mut backups: Vec<Backup> = serde_json::from_slice(&output.stdout).expect("a list of backups");
    backups.sort_by_key(|backup| backup.taken_at_ms);
    backups
}

/// The full backup and the incremental one.
fn backup_ids(bucket: &Path) -> [String; 2] {
    Vec::from_iter(backups(bucket).into_iter().map(|backup| backup.id)).try_into().expect("two backups")
}

/// Each level with its unpacked archive.
fn levels() -> impl Iterator<Item = (FeatureLevel, TempDir)> {
    let (highest, path) = (FeatureLevel::LATEST, |level| PathBuf::from(format!("tests/golden/level-{level}.tar.gz")));
    if std::env::var_os("WRITE_GOLDEN").is_some() {
        // The first test writes the archive, and the others wait for it.
        let directory = fs::File::open("tests/golden").unwrap();
        directory.lock().unwrap();
        if !path(highest).exists() {
            fs::write(path(highest), write_archive()).unwrap();
        }
    }
    FeatureLevel::all().map(move |level| {
        println!("level {level}");
        let archive =
            fs::read(path(level)).expect("every level has an archive: write that of a new level with WRITE_GOLDEN=1");
        (level, unpack(&archive))
    })
}

fn unpack(archive: &[u8]) -> TempDir {
    let files = tempfile::tempdir().unwrap();
    tar::Archive::new(GzDecoder::new(archive)).unpack(&files).unwrap();
    files
}

type Archive = tar::Builder<GzEncoder<Vec<u8>>>;

fn write_archive() -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::best()));
    archive.mode(tar::HeaderMode::Deterministic);
    archive.sparse(false);
    let mut cluster = Cluster::down(LAYOUT);
    // A node exits if a copy of it runs at its stored address. No test listens on port 1.
    let start = |cluster: &mut Cluster| {
        cluster.node_mut(0).start_with(|command| _ = command.env("DUOLOG_NODES_0_GRPC_PORT", "1")).unwrap();
        cluster.wait_ready();
    };
    start(&mut cluster);
    contents::write_older(&cluster);
    cluster.node(0).back_up(&[]);
    contents::write_newer(&cluster);
    cluster.node(0).back_up(&[]);
    produce(&cluster, "tail", "after the backups");
    cluster.node_mut(0).kill();
    append(&mut archive, &cluster.node(0).data(), Path::new("killed"));
    start(&mut cluster);
    assert_eq!(read(&cluster, "delayed", "%v"), "", "the writing took longer than the delay: repeat it");
    assert!(cluster.node_mut(0).terminate().success());
    append(&mut archive, &cluster.node(0).data(), Path::new("stopped"));
    append(&mut archive, &cluster.node(0).bucket_dir(), Path::new("bucket"));
    archive.into_inner().unwrap().finish().unwrap()
}

/// Adds a tree without the reserve file, which is large, and RocksDB's text logs, which name the machine and its paths.
fn append(archive: &mut Archive, path: &Path, name: &Path) {
    archive.append_path_with_name(path, name).unwrap();
    if !path.is_dir() {
        let text = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
        assert!(!text.contains(std::env::temp_dir().to_str().unwrap()), "{} holds a local path", name.display());
        return;
    }
    for child in fs::read_dir(path).unwrap().map(|child| child.unwrap().file_name().into_string().unwrap()) {
        if child != "reserve" && !child.starts_with("LOG") {
            append(archive, &path.join(&child), &name.join(&child));
        }
    }
}
