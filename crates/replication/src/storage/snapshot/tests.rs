use duolog_commit_log::{LogOptions, SimDisk};
use duolog_types::{FlushPolicy, Term};
use futures_util::StreamExt;

use super::*;
use crate::model::type_config::StoredMembership;
use crate::storage::log_store::ProgressObserver;
use crate::transport::codec::proto::snapshot_chunk::Kind;

/// Position of the test snapshot's state.
const LAST: Mark = Mark { term: 3, index: 7 };

fn file(last: bool) -> Kind {
    Kind::File(proto::FileChunk { name: "state.json".to_owned(), data: Bytes::from_static(b"{}"), last })
}

fn entry(term: u64, index: u64) -> Kind {
    Kind::Entry(codec::log_entry_to_wire(LogEntry {
        index: LogIndex(index),
        term: Term(term),
        kind: 1,
        flush: FlushPolicy::Now,
        body: Bytes::from_static(b"record"),
    }))
}

fn end() -> Kind {
    Kind::End(proto::SnapshotEnd {})
}

fn gone() -> Kind {
    Kind::Gone(proto::SnapshotGone {})
}

fn empty_log(options: LogOptions) -> CommitLog {
    let (observer, _) = ProgressObserver::new();
    let disk = Arc::new(SimDisk::new());
    let (log, _) = CommitLog::open(disk, Path::new("/log"), options, observer).unwrap();
    log
}

/// The header of a snapshot at this position.
fn header_of(last: Mark) -> proto::SnapshotHeader {
    proto::SnapshotHeader {
        group: 0,
        vote: Some(proto::Vote { term: 3, node_id: 1, committed: true }),
        last: Some(proto::LogId { term: last.term, index: last.index }),
        membership: codec::stored_membership_to_bytes(&StoredMembership::default()),
        first_index: 0,
    }
}

/// A log whose state needs the entries from this index on.
struct Source(CommitLog, u64);

impl SnapshotSource for Source {
    fn materialize(&self, _: &Path, _: Option<Mark>) -> io::Result<SnapshotPoint> {
        unreachable!("the tests bring their own files")
    }
    fn first_needed(&self) -> io::Result<LogIndex> {
        Ok(LogIndex(self.1))
    }
    fn log(&self) -> CommitLog {
        self.0.clone()
    }
    fn scratch_dir(&self) -> PathBuf {
        unreachable!("the tests bring their own files")
    }
}

fn entries_of(log: &CommitLog, first_needed: u64) -> Entries {
    Entries::new(
        Arc::new(Source(log.clone(), first_needed)),
        Arc::new(Scrub::new(crate::storage::scrub::ScrubOptions::default())),
    )
}

fn archive(log: &CommitLog, indexes: std::ops::Range<u64>) {
    let mut archive = log.archive_writer(LogIndex(indexes.start));
    for index in indexes.map(LogIndex) {
        let body = Bytes::from_static(b"record");
        archive.append(&LogEntry { index, term: Term(1), kind: 1, flush: FlushPolicy::Now, body }).unwrap();
    }
    archive.finish().unwrap();
}

#[tokio::test]
async fn a_hole_in_needed_entries_fails_the_transfer() {
    let sent = tempfile::tempdir().unwrap();
    let log = empty_log(LogOptions::default());
    archive(&log, 5..10);
    archive(&log, 15..20);
    log.purge(LogIndex(24), Term(1));
    // A hole at the beginning, in the middle and at the end.
    for (first_needed, last, missing) in
        [(4, 9, Some(4)), (5, 9, None), (5, 19, Some(10)), (14, 19, Some(14)), (15, 19, None), (15, 24, Some(20))]
    {
        let (chunks, _stream) = mpsc::channel(32);
        let header = header_of(Mark { term: 1, index: last });
        let fed = feed(chunks, header, sent.path().to_owned(), entries_of(&log, first_needed)).await;
        let expected = missing.map(|index| entries::missing(LogIndex(index)).to_string());
        assert_eq!(fed.err().map(|error| error.to_string()), expected, "needed {first_needed} to {last}");
    }
}

/// Receives these chunks. Also returns the receiver's log and the number of files left in its scratch directory.
async fn received(chunks: Vec<Kind>) -> (Result<(), Status>, CommitLog, usize) {
    let dir = tempfile::tempdir().unwrap();
    let log = empty_log(LogOptions::default());
    let chunks = chunks.into_iter().map(|kind| Ok(proto::SnapshotChunk { kind: Some(kind) }));
    let arrived = receive(header_of(LAST), futures_util::stream::iter(chunks), dir.path(), &log).await;
    let left = std::fs::read_dir(dir.path()).unwrap().count();
    (arrived.map(drop), log, left)
}

#[tokio::test]
async fn incomplete_snapshot_is_rejected() {
    let whole = [file(true), entry(2, 5), entry(3, 6), entry(3, 7), end()];
    let (arrived, log, left) = received(whole.to_vec()).await;
    arrived.unwrap();
    assert_eq!(left, 1);
    for index in 5..=7 {
        assert!(log.read_any(LogIndex(index)).unwrap().is_some(), "{index}");
    }
    // Retention has deleted all entries at the sender.
    received(vec![file(true), end()]).await.0.unwrap();
    for (chunks, reason) in [
        (whole[..4].to_vec(), "ended prematurely"),
        (whole[..2].to_vec(), "ended prematurely"),
        (vec![file(true)], "ended prematurely"),
        (vec![], "ended prematurely"),
        (vec![file(false), end()], "within file"),
        (vec![file(true), entry(2, 5), entry(3, 6), end()], "entries end at"),
        (vec![file(true), entry(3, 6), entry(2, 7), end()], "entries end at"),
        (vec![file(true), entry(3, 5), entry(3, 7), end()], "expected an entry with log index 6"),
        (vec![file(true), entry(3, 5), gone(), entry(3, 6), end()], "entries end at"),
    ] {
        let case = format!("{chunks:?}");
        let (arrived, log, left) = received(chunks).await;
        let rejected = arrived.unwrap_err();
        assert!(rejected.message().contains(reason), "{case}: {rejected:?}");
        assert_eq!(left, 0, "{case}");
        let read = (5..=7).find_map(|index| log.read_any(LogIndex(index)).unwrap());
        assert_eq!(read.map(|entry| entry.index), None, "{case}");
    }
}

#[tokio::test]
async fn entries_before_deleted_range_are_dropped() {
    let (arrived, log, _) = received(vec![file(true), entry(2, 4), gone(), entry(3, 6), entry(3, 7), end()]).await;
    arrived.unwrap();
    let is_there = |index| log.read_any(LogIndex(index)).unwrap().is_some();
    assert_eq!([4, 5, 6, 7].map(is_there), [false, false, true, true]);
    // All of it was deleted.
    let (arrived, log, _) = received(vec![file(true), entry(2, 6), gone(), end()]).await;
    arrived.unwrap();
    assert_eq!(log.read_any(LogIndex(6)).unwrap(), None);
}

#[tokio::test]
async fn long_deleted_entries_are_not_read() {
    // Skipping the entries one by one would take years.
    const FIRST: u64 = 1 << 50;
    let sent = tempfile::tempdir().unwrap();
    let log = empty_log(LogOptions::default());
    archive(&log, FIRST..FIRST + 3);
    let last = Mark { term: 1, index: FIRST + 2 };
    let (chunks, stream) = mpsc::channel(8);
    feed(chunks, header_of(last), sent.path().to_owned(), entries_of(&log, FIRST)).await.unwrap();
    let kinds = ReceiverStream::new(stream).map(|chunk| chunk.unwrap().kind.unwrap()).collect::<Vec<Kind>>().await;
    assert!(matches!(&kinds[..], [Kind::Header(_), Kind::Entry(_), Kind::Entry(_), Kind::Entry(_), Kind::End(_)]));
}

#[tokio::test]
async fn snapshot_continues_when_retention_deletes_next_entries() {
    const ENTRIES: u64 = 40;
    let sent = tempfile::tempdir().unwrap();
    std::fs::write(sent.path().join("state.json"), "{}").unwrap();
    let log = empty_log(LogOptions {
        segment_size_bytes: 4_096,
        allocation_step_bytes: 4_096,
        tail_cache_bytes: 1,
        ..LogOptions::default()
    });
    for index in (0..ENTRIES).map(LogIndex) {
        let body = Bytes::from(vec![7; 1_000]);
        let entry = LogEntry { index, term: Term(1), kind: 1, flush: FlushPolicy::Now, body };
        log.append(vec![entry], None).unwrap();
    }
    log.flush_and_wait().unwrap();
    log.purge(LogIndex(30), Term(1));
    let last = Mark { term: 1, index: ENTRIES - 1 };
    let entries = entries_of(&log, 20);
    let (chunks, stream) = mpsc::channel(1);
    let feeding = tokio::spawn(feed(chunks, header_of(last), sent.path().to_owned(), entries));
    let mut stream = ReceiverStream::new(stream);
    assert!(matches!(stream.next().await, Some(Ok(proto::SnapshotChunk { kind: Some(Kind::Header(_)) }))));
    // The sender is at most a few entries ahead.
    let (mut count, retention) = (0, log.clone());
    let stream = stream.map(move |chunk| {
        count += u64::from(matches!(&chunk, Ok(proto::SnapshotChunk { kind: Some(Kind::Entry(_)) })));
        if count == 5 {
            retention.delete_segments_below(LogIndex(20)).unwrap();
        }
        chunk
    });
    let (received, receiver) = (tempfile::tempdir().unwrap(), empty_log(LogOptions::default()));
    receive(header_of(last), stream, received.path(), &receiver).await.unwrap();
    feeding.await.unwrap().unwrap();
    let kept = |log: &CommitLog| -> Vec<u64> {
        (0..ENTRIES).filter(|index| log.read_any(LogIndex(*index)).unwrap().is_some()).collect()
    };
    assert!(kept(&log).len() < 30, "something was deleted");
    assert_eq!(kept(&receiver), kept(&log));
}
