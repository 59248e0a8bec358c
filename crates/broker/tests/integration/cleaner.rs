//! Goal: the log cleaner and backups read rows and files in proportion to what has changed, and summaries never cost a batch.
//! Method: count the reads of a node with some files, and of one with four times as many.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_broker::api::bucket::JobRequest;
use duolog_broker::api::{Acks, ProducePartition};
use duolog_commit_log::{DiskHook, HookedDisk, RealDisk, SegmentRole};
use duolog_raft::empty_summary;
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::cleaning::CleanerOptions;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{DATA_GROUP, batch, topic_ref};

use crate::bucket::MemoryStore;
use crate::common::{Node, TIMEOUT, copy_dir, fetch_request, until};

const PARTITIONS: i32 = 8;
const SETTLE: Duration = Duration::from_secs(1);
/// Three rounds fill a segment.
const VALUE: [u8; 2_400] = [7; 2_400];

#[derive(Default)]
struct FileReads(AtomicU64);

impl DiskHook for FileReads {
    fn after_read(&self, _: &mut [u8]) -> io::Result<()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

struct Counted {
    node: Node,
    file_reads: Arc<FileReads>,
}

#[derive(Debug, Clone, Copy)]
struct Reads {
    rows: u64,
    files: u64,
}

impl Counted {
    fn start(from: Option<&Path>) -> Self {
        let file_reads = Arc::new(FileReads::default());
        let node = Node::start_with(|_, options| {
            options.disk = Arc::new(HookedDisk::new(Arc::new(RealDisk), file_reads.clone()));
            (options.broker_groups, options.log.segment_size_bytes, options.scrub.bytes_per_second) = (2, 64 << 10, 0);
            options.cleaner = CleanerOptions { interval_ms: 100, pack_idle_ms: 0, ..CleanerOptions::default() };
            options.bucket = Arc::new(MemoryStore::default()).bucket();
            from.inspect(|from| copy_dir(from, &options.data_dir));
        });
        Self { node, file_reads }
    }

    /// Topic "oldest" has the first files. Topic "t" has the others, with a batch of "thin" before and after it.
    fn filled(rounds: u64) -> Self {
        let counted = Self::start(None);
        for name in ["oldest", "thin", "t"] {
            counted.node.create_topic_of(name, PARTITIONS, &[("retention.ms", "-1")]);
        }
        for (name, rounds, value) in
            [("oldest", 7, &VALUE[..]), ("thin", 1, b"v"), ("t", rounds, &VALUE), ("thin", 1, b"v")]
        {
            (0..rounds).for_each(|_| counted.produce(name, value));
        }
        pass(SETTLE);
        counted
    }

    fn produce(&self, name: &str, value: &[u8]) {
        let request = |partition| ProducePartition {
            topic: topic_ref(name),
            partition,
            records: batch(value),
            is_pipelined: false,
        };
        let (requests, acks) = ((0..PARTITIONS).map(request).collect(), Acks::All { timeout: TIMEOUT });
        let produced =
            self.node.runtime.block_on(self.node.broker.partitions().produce(requests, acks, Default::default()));
        assert!(produced.iter().all(Result::is_ok), "{produced:?}");
    }

    fn group(&self) -> Arc<RaftGroup> {
        self.node.broker.replication().group(DATA_GROUP).unwrap()
    }

    fn restart(self) -> Self {
        let restarted = Self::start(Some(self.node.stop().path()));
        pass(SETTLE);
        restarted
    }

    fn reads(&self) -> Reads {
        Reads {
            rows: self.node.broker.state_rows_read(DATA_GROUP).unwrap(),
            files: self.file_reads.0.load(Ordering::Relaxed),
        }
    }

    fn reads_of(&self, action: impl FnOnce()) -> Reads {
        let before = self.reads();
        action();
        pass(SETTLE);
        Reads { rows: self.reads().rows - before.rows, files: self.reads().files - before.files }
    }

    fn delete(&self, name: &str) {
        let deletion = self.node.broker.controller().delete_topics(vec![topic_ref(name)], TIMEOUT);
        self.node.runtime.block_on(deletion).remove(0).unwrap();
    }

    fn back_up(&self) {
        let request = JobRequest::Backup { with_uncommitted: false };
        self.node.runtime.block_on(self.node.broker.operations().bucket().run_job(request)).unwrap();
    }

    fn live_bytes(&self) -> u64 {
        self.group().maintenance.cleaner_status().borrow().live_bytes
    }

    fn assert_has_batches(&self, rounds: usize) {
        for partition in 0..PARTITIONS {
            let fetch = self.node.broker.partitions().fetch(fetch_request(partition, 0, 1 << 20, 0));
            assert_eq!(self.node.runtime.block_on(fetch).remove(0).unwrap().records.len(), rounds);
        }
    }
}

#[scenario]
fn a_restart_and_deletions_read_no_more_rows_with_four_times_the_files() {
    let [small, large] = [30, 120].map(|rounds| {
        let counted = Counted::filled(rounds);
        let live_bytes = counted.live_bytes();
        let counted = counted.restart();
        let (restart, idle) = (counted.reads(), counted.reads_of(|| {}));
        assert_eq!((counted.live_bytes(), idle.files), (live_bytes, 0));
        let thin = counted.reads_of(|| counted.delete("thin"));
        assert_eq!(live_bytes - counted.live_bytes(), 2 * PARTITIONS as u64 * batch("v").len() as u64);
        let oldest = counted.reads_of(|| counted.delete("oldest"));
        assert!(counted.group().maintenance.cleaner_status().borrow().freed_bytes > 64 << 10);
        [restart.rows, idle.rows, thin.rows, oldest.rows, oldest.files]
    });
    assert!(small.iter().zip(large).all(|(small, large)| large <= small + small / 8), "{small:?} and {large:?}");
}

#[scenario]
fn only_the_first_backup_reads_more_with_four_times_the_files() {
    let [(first_small, small), (first_large, large)] = [30, 120].map(|rounds| {
        // After a restart, no batch is in memory.
        let counted = Counted::filled(rounds).restart();
        let first = counted.reads_of(|| counted.back_up());
        counted.produce("t", b"new");
        pass(SETTLE);
        (first, counted.reads_of(|| counted.back_up()))
    });
    // A search by log index grows with the logarithm of the batches.
    let grows =
        |small: Reads, large: Reads| [large.rows > 2 * small.rows, large.files > small.files + PARTITIONS as u64];
    assert_eq!(grows(first_small, first_large), [true; 2], "{first_small:?} and {first_large:?}");
    assert_eq!(grows(small, large), [false; 2], "{small:?} and {large:?}");
}

#[scenario]
fn packing_searches_each_partition_only_for_the_first_file() {
    const ROUNDS: u64 = 120;
    let counted = Counted::filled(ROUNDS);
    ["oldest", "thin"].into_iter().for_each(|name| counted.delete(name));
    pass(SETTLE);
    let reads = counted.reads_of(|| {
        let request = counted.group().maintenance.request_cleaning();
        until("all files are packed", || counted.group().maintenance.cleaner_status().borrow().completed == request);
    });
    let batches = ROUNDS * PARTITIONS as u64;
    assert!(reads.rows < 7 * batches && reads.files < 2 * batches, "{reads:?} for {batches} batches");
    counted.assert_has_batches(ROUNDS as usize);
}

#[scenario]
fn a_start_reads_a_bounded_chain_of_segments() {
    let counted = Counted::filled(240);
    let files = counted.group().log().segments();
    let count = |role| files.iter().filter(|file| file.role == role).count();
    assert!(count(SegmentRole::Sealed) == 64 && count(SegmentRole::Archive) > 0, "{files:?}");
    counted.restart().assert_has_batches(240);
}

#[scenario]
fn a_stale_torn_or_missing_summary_costs_no_batch_and_is_replaced() {
    let counted = Counted::filled(30);
    let (live_bytes, log) = (counted.live_bytes(), counted.group().log().clone());
    for (file, number) in log.segments().iter().filter(|file| file.role == SegmentRole::Sealed).zip(0..) {
        let stored = log.read_summary(&file.range).unwrap();
        match number % 3 {
            0 => log.write_summary(&file.range, &empty_summary(&file.range)).unwrap(),
            1 => log.write_summary(&file.range, &stored[..stored.len() / 2]).unwrap(),
            _ => log.remove_summary(&file.range).unwrap(),
        }
    }
    let counted = counted.restart();
    assert_eq!((counted.live_bytes(), counted.reads_of(|| {}).files), (live_bytes, 0));
    counted.assert_has_batches(30);
}
