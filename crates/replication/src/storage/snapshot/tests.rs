use duolog_commit_log::{LogOptions, SimDisk};
use duolog_types::{BatchLocation, TopicId, TopicPartition};

use super::*;
use crate::model::type_config::StoredMembership;
use crate::storage::log_store::ProgressObserver;
use crate::transport::codec::proto::snapshot_chunk::Kind;

fn file(last: bool) -> Kind {
    Kind::File(proto::FileChunk { name: "state.json".to_owned(), data: Bytes::from_static(b"{}"), last })
}

fn pack(first: u64, end: u64) -> Kind {
    Kind::Pack(proto::PackRange { first, end })
}

fn location(index: u64) -> BatchLocation {
    let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
    BatchLocation { partition, index: LogIndex(index), start: 0, size_bytes: 6 }
}

fn batch(index: u64) -> Kind {
    let batch = proto::Batch { location: Some(codec::location_to_wire(&location(index))), data: "record".into() };
    Kind::Batches(proto::Batches { batches: vec![batch] })
}

fn end() -> Kind {
    Kind::End(proto::SnapshotEnd {})
}

/// Receives a snapshot of the entries 4 to 7. Also returns the number of readable batches, and of files that it left behind.
async fn received(chunks: Vec<Kind>) -> (Result<(), Status>, usize, usize) {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimDisk::new());
    let (observer, _) = ProgressObserver::new();
    let (log, _) =
        CommitLog::open(Arc::new(disk.process()), Path::new("/log"), LogOptions::default(), observer).unwrap();
    let header = proto::SnapshotHeader {
        group: 0,
        vote: Some(proto::Vote { term: 3, node_id: 1, committed: true }),
        last: Some(proto::LogId { term: 3, index: 7 }),
        membership: codec::stored_membership_to_bytes(&StoredMembership::default()),
        first_index: 4,
    };
    let (files_before, chunks) =
        (disk.paths().len(), chunks.into_iter().map(|kind| Ok(proto::SnapshotChunk { kind: Some(kind) })));
    let arrived = receive(header, futures_util::stream::iter(chunks), dir.path(), &log).await;
    let readable =
        log.read_batches(&[4, 5, 6, 7].map(location)).iter().filter(|read| matches!(read, Ok(Some(_)))).count();
    (arrived.map(drop), readable, std::fs::read_dir(dir.path()).unwrap().count() + disk.paths().len() - files_before)
}

#[tokio::test]
async fn incomplete_snapshot_is_rejected() {
    let complete = [file(true), pack(4, 6), batch(5), pack(6, 8), batch(6), batch(7), end()];
    assert!(matches!(received(complete.to_vec()).await, (Ok(()), 3, 3)));
    assert!(matches!(received(vec![file(true), end()]).await, (Ok(()), 0, 1)), "no batch is live");
    for (chunks, reason) in [
        (complete[..6].to_vec(), "ended prematurely"),
        (complete[..3].to_vec(), "ended prematurely"),
        (vec![], "ended prematurely"),
        (vec![file(false), end()], "within file"),
        (vec![file(true), batch(5), end()], "precede the first pack"),
        (vec![file(true), pack(3, 6), end()], "out of order"),
        (vec![file(true), pack(4, 9), end()], "out of order"),
        (vec![file(true), pack(4, 7), batch(5), pack(6, 8), end()], "out of order"),
        (vec![file(true), pack(4, 6), batch(6), end()], "out of order"),
        (vec![file(true), pack(4, 8), batch(6), batch(5), end()], "out of order"),
    ] {
        let case = format!("{chunks:?}");
        let (arrived, readable, left) = received(chunks).await;
        let rejected = arrived.unwrap_err();
        assert!(rejected.message().contains(reason), "{case}: {rejected:?}");
        assert_eq!((readable, left), (0, 0), "{case}");
    }
}
