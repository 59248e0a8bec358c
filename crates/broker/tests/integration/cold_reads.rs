//! Reads that wait for the disk do not stall other requests.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use crate::common::{Node, TIMEOUT, batch_at, fetch_request, topic, until};
use duolog_broker::api::{Acks, ProducePartition};
use duolog_commit_log::{DiskHook, HookedDisk, RealDisk};
use duolog_types::{BrokerGroupId, Offset, TimestampMs};

const COLD: &[u8] = b"a record that is only on the disk";
/// More than the two workers of the node's runtime.
const FETCHES: usize = 4;

/// Blocks reads of [`COLD`] while the gate is locked for writing.
#[derive(Default)]
struct GatedReads {
    gate: RwLock<()>,
    blocked: AtomicUsize,
}

impl DiskHook for GatedReads {
    fn after_read(&self, bytes: &mut [u8]) -> io::Result<()> {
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
    let request = ProducePartition { topic: topic(), partition: 0, records: batch_at(TimestampMs(1), value) };
    let broker = node.broker.clone();
    let task = node
        .runtime
        .spawn(async move { broker.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }).await });
    until("the produce request completes", || task.is_finished());
    node.runtime.block_on(task).unwrap().remove(0).unwrap();
}

#[test]
fn a_produce_completes_while_more_fetches_than_workers_wait_for_the_disk() {
    let reads = Arc::new(GatedReads::default());
    let node = Node::start_with(|_, options| {
        options.disk = Arc::new(HookedDisk::new(Arc::new(RealDisk), reads.clone()));
        options.broker_groups = 1;
        options.log.tail_cache_bytes = 1;
        options.scrub.bytes_per_second = 0;
    });
    node.create_topic_of("t", 1, &[]);
    produce(&node, COLD);
    // Apply reads the entry too, and must not be blocked.
    node.until_applied();
    let group = node.broker.replication().group(BrokerGroupId::SYSTEM).unwrap();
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
