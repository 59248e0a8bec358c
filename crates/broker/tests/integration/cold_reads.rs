//! Reads that wait for the disk do not stall other requests, and pulls share them.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use crate::common::{Node, TIMEOUT, batch_at, fetch_request, pull_request, topic, until};
use duolog_broker::api::messages::{Filter, Pull};
use duolog_broker::api::{Acks, ProducePartition};
use duolog_commit_log::{DiskHook, HookedDisk, RealDisk};
use duolog_record::BatchBuilder;
use duolog_simulator::scenario;
use duolog_test_broker::DATA_GROUP;
use duolog_types::{Offset, TimestampMs};

const COLD: &[u8] = b"a record that is only on the disk";
/// More than the two workers of the node's runtime.
const FETCHES: usize = 4;

/// Blocks reads of [`COLD`] while the gate is locked for writing.
#[derive(Default)]
struct GatedReads {
    gate: RwLock<()>,
    blocked: AtomicUsize,
    /// All reads of [`COLD`].
    total: AtomicUsize,
}

impl DiskHook for GatedReads {
    fn after_read(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.total.fetch_add(usize::from(holds(bytes, COLD)), Ordering::SeqCst);
        if holds(bytes, COLD) && self.gate.try_read().is_err() {
            self.blocked.fetch_add(1, Ordering::SeqCst);
            drop(self.gate.read());
        }
        Ok(())
    }
}

fn holds(bytes: &[u8], value: &[u8]) -> bool {
    bytes.windows(value.len()).any(|window| window == value)
}

/// Produces on a worker of the runtime, as a connection does.
fn produce(node: &Node, value: &[u8]) {
    let request = ProducePartition {
        topic: topic(),
        partition: 0,
        records: batch_at(TimestampMs(1), value),
        is_pipelined: false,
    };
    let broker = node.broker.clone();
    let task = node.runtime.spawn(async move {
        broker.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()).await
    });
    until("the produce request completes", || task.is_finished());
    let _ = node.runtime.block_on(task).unwrap().remove(0).unwrap();
}

/// A node with topic "t" and without a tail cache.
fn start() -> (Node, Arc<GatedReads>) {
    let reads = Arc::new(GatedReads::default());
    let node = Node::start_with(|_, options| {
        options.disk = Arc::new(HookedDisk::new(Arc::new(RealDisk), reads.clone()));
        options.broker_groups = 2;
        options.log.tail_cache_bytes = 1;
        options.scrub.bytes_per_second = 0;
    });
    node.create_topic_of("t", 1, &[]);
    (node, reads)
}

#[scenario]
fn consecutive_pulls_share_reads_and_keep_their_own_limits() {
    const RECORDS: i64 = 500;
    let (node, reads) = start();
    let mut builder = BatchBuilder::new();
    for _ in 0..RECORDS {
        builder.push(TimestampMs(1), None, Some(COLD)).unwrap();
    }
    node.produce_to_first_partition(builder.build().unwrap().into_bytes());
    node.until_applied();
    let pull = |pull: Pull| node.runtime.block_on(node.broker.partitions().pull(pull)).unwrap();

    let (reads_before, mut next, mut pulls) = (reads.total.load(Ordering::SeqCst), 0, 0);
    while next < RECORDS {
        let count_max: u32 = [16, 7, 21][pulls % 3];
        let end = RECORDS.min(next + i64::from(count_max));
        let pulled = pull(Pull { count_max, ..pull_request(Offset(next)) });
        assert!(pulled.records.iter().map(|record| record.offset.0).eq(next..end), "from {next}");
        assert_eq!(pulled.next_offset, Offset(end));
        (next, pulls) = (end, pulls + 1);
    }
    let count = reads.total.load(Ordering::SeqCst) - reads_before;
    assert!((1..pulls).contains(&count), "{count} reads for {pulls} pulls");

    assert_eq!(pull(pull_request(Offset(0))).next_offset, Offset(16));
    assert_eq!(pull(Pull { bytes_max: 1, ..pull_request(Offset(16)) }).next_offset, Offset(17));
    let filter = Filter::Sql("a = 1".to_owned());
    assert!(pull(Pull { filter, ..pull_request(Offset(17)) }).records.is_empty());
}

#[test]
fn a_produce_completes_while_more_fetches_than_workers_wait_for_the_disk() {
    let (node, reads) = start();
    produce(&node, COLD);
    // Apply reads the entry too, and must not be blocked.
    node.until_applied();
    let group = node.broker.replication().group(DATA_GROUP).unwrap();
    let term = group.leadership().borrow().term;

    let closed = reads.gate.write().unwrap();
    let fetches = [(); FETCHES].map(|()| {
        let fetch = fetch_request(0, 0, 1 << 20, 30_000);
        let broker = node.broker.clone();
        node.runtime.spawn(async move { broker.partitions().fetch(fetch).await })
    });
    until("all fetches wait for the disk", || reads.blocked.load(Ordering::SeqCst) >= FETCHES);
    produce(&node, b"a later record");
    assert_eq!(group.leadership().borrow().term, term);
    assert!(!fetches.iter().any(tokio::task::JoinHandle::is_finished));

    drop(closed);
    for fetch in fetches {
        let fetched = node.runtime.block_on(fetch).unwrap().remove(0).unwrap();
        assert_eq!((fetched.high_watermark, fetched.records.len()), (Offset(1), 1));
        assert!(holds(&fetched.records[0], COLD));
    }
}
