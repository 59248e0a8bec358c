use std::fs;

use duolog_types::events::{AppliedEvent, Category, Event, EventRecord, Subject};
use duolog_types::{BrokerGroupId, LogIndex, NodeId, Term, TimestampMs};
use tempfile::{TempDir, tempdir};

use crate::files::FILE_BYTES_MAX;
use crate::history::QUEUE_RECORDS_MAX;
use crate::{EventHistory, Selection, read_directory};

const NOW: TimestampMs = TimestampMs(1_000);

fn open(dir: &TempDir) -> EventHistory {
    EventHistory::open(dir.path(), NodeId(0), NOW)
}

/// Applies a catalog entry with one event.
fn apply(history: &EventHistory, term: u64, index: u64, time_ms: i64) {
    let event = Event::TopicDeleted { topic: format!("t{index}"), configs: Vec::new() };
    let applied = AppliedEvent { term: Term(term), index: LogIndex(index), position: 0, event };
    history.record_applied(
        TimestampMs(time_ms),
        BrokerGroupId::SYSTEM,
        LogIndex(index)..LogIndex(index + 1),
        &[applied],
    );
}

fn stored(dir: &TempDir, category: Category) -> Vec<EventRecord> {
    let mut events = read_directory(dir.path(), &Selection::ALL).unwrap().events;
    events.retain(|event| event.description.category == category);
    events
}

fn times(events: &[EventRecord]) -> Vec<i64> {
    events.iter().map(|event| event.time.0).collect()
}

fn holes(dir: &TempDir) -> Vec<Subject> {
    stored(dir, Category::Hole).into_iter().map(|event| event.description.subject).collect()
}

#[test]
fn start_names_the_end_of_the_previous_process() {
    let dir = tempdir().unwrap();
    for (boot, expected, exit) in [
        ("a", "started (version", None),
        ("a", "its process crashed", None),
        ("b", "its machine crashed", Some(None)),
        ("c", "a clean shutdown", Some(Some("disk".to_owned()))),
        ("c", "a fatal error", None),
        ("c", "its process crashed", None),
    ] {
        let history = open(&dir);
        history.record_start(NOW, boot);
        history.flush(NOW).unwrap();
        let message = stored(&dir, Category::Node).pop().unwrap().description.message;
        assert!(message.contains(expected), "{message}");
        if let Some(failure) = exit {
            history.record_exit(NOW, failure);
            history.flush(NOW).unwrap();
        }
    }
}

#[test]
fn crash_has_the_time_of_the_last_flush() {
    let dir = tempdir().unwrap();
    for (started_ms, flushed_ms, is_stopped) in [(1_000, 6_000, false), (60_000, 70_000, true), (90_000, 90_000, false)]
    {
        let history = open(&dir);
        history.record_start(TimestampMs(started_ms), "a");
        history.flush(TimestampMs(started_ms)).unwrap();
        if is_stopped {
            history.record_exit(TimestampMs(flushed_ms), None);
        }
        history.flush(TimestampMs(flushed_ms)).unwrap();
    }
    let events = stored(&dir, Category::Node);
    let names: Vec<&str> = events.iter().map(|event| event.description.name.as_str()).collect();
    assert_eq!(names, ["started", "crashed", "started_after_crash", "stopped", "started"]);
    assert_eq!(times(&events), [1_000, 6_000, 60_000, 70_000, 90_000]);
}

#[test]
fn crash_has_the_time_of_a_flush_that_has_failed() {
    let dir = tempdir().unwrap();
    let crashed = open(&dir);
    crashed.record_start(TimestampMs(1_000), "a");
    crashed.flush(TimestampMs(1_000)).unwrap();
    let obstacle = dir.path().join("events/config.log");
    fs::create_dir(&obstacle).unwrap();
    apply(&crashed, 1, 0, 2_000);
    assert!(crashed.flush(TimestampMs(6_000)).is_err());
    fs::remove_dir(obstacle).unwrap();

    let history = open(&dir);
    history.record_start(TimestampMs(60_000), "a");
    history.flush(TimestampMs(60_000)).unwrap();
    assert_eq!(times(&stored(&dir, Category::Node)), [1_000, 6_000, 60_000]);
}

#[test]
fn applied_change_appears_once_or_in_a_hole() {
    let dir = tempdir().unwrap();
    let crashed = open(&dir);
    apply(&crashed, 1, 0, 10);
    crashed.flush(NOW).unwrap();
    apply(&crashed, 1, 1, 11);

    let history = open(&dir);
    apply(&history, 1, 0, 20);
    apply(&history, 1, 2, 21);
    // A rebuild reuses the index.
    apply(&history, 9, 2, 22);
    history.flush(NOW).unwrap();
    assert_eq!(times(&stored(&dir, Category::Config)), [10, 21, 22]);
    assert_eq!(holes(&dir), [Subject::CatalogEntries { start: LogIndex(1), end: LogIndex(2) }]);
}

#[test]
fn replica_that_catches_up_does_not_make_old_changes_new() {
    let dirs = [tempdir().unwrap(), tempdir().unwrap()];
    let nodes = dirs.each_ref().map(open);
    for index in 0..5 {
        apply(&nodes[0], 1, index, 10 + index as i64);
        apply(&nodes[1], 1, index, 500);
    }
    for time_ms in [100, 101, 102, 103] {
        nodes[0].record(TimestampMs(time_ms), &Event::Drained(true));
    }
    for (selection, expected, is_truncated) in [
        (Selection { limit: 2, ..Selection::ALL }, vec![102, 103], true),
        (Selection { since: Some(TimestampMs(101)), ..Selection::ALL }, vec![101, 102, 103], false),
        (Selection { until: Some(TimestampMs(12)), limit: 2, ..Selection::ALL }, vec![11, 12], true),
        (Selection { category: Some(Category::Config), limit: 1, ..Selection::ALL }, vec![14], true),
        (Selection { topic: Some("t3".to_owned()), ..Selection::ALL }, vec![13], false),
    ] {
        let timeline = selection.merge(nodes.iter().flat_map(|node| node.read(&selection).unwrap()).collect());
        assert_eq!((times(&timeline.events), timeline.is_truncated), (expected, is_truncated), "{selection:?}");
    }
}

#[test]
fn torn_and_corrupt_lines_hide_no_others() {
    let dir = tempdir().unwrap();
    let history = open(&dir);
    for index in 0..3 {
        apply(&history, 1, index, index as i64);
    }
    history.flush(NOW).unwrap();
    let path = dir.path().join("events/config.log");
    let text = fs::read_to_string(&path).unwrap().replace("topic t0", "topic t7");
    fs::write(&path, &text[..text.len() - 10]).unwrap();
    apply(&history, 1, 3, 3);
    history.flush(NOW).unwrap();
    assert_eq!(times(&stored(&dir, Category::Config)), [1, 3]);
}

#[test]
fn flood_evicts_only_its_own_category() {
    let dir = tempdir().unwrap();
    let history = open(&dir);
    apply(&history, 1, 0, 0);
    for time_ms in 0..50 {
        history.record(TimestampMs(time_ms), &Event::Unfit { description: "x".repeat(FILE_BYTES_MAX / 20) });
    }
    history.flush(NOW).unwrap();
    assert_eq!(times(&stored(&dir, Category::Health)), (19..50).collect::<Vec<i64>>());
    assert_eq!(stored(&dir, Category::Config).len(), 1);
}

#[test]
fn failed_flush_keeps_the_queue_and_an_overflow_is_declared() {
    let dir = tempdir().unwrap();
    let obstacle = dir.path().join("events");
    fs::write(&obstacle, "").unwrap();
    let history = open(&dir);
    let full = QUEUE_RECORDS_MAX as u64;
    for index in 0..full + 2 {
        apply(&history, 1, index, 0);
    }
    assert!(history.flush(NOW).is_err());
    fs::remove_file(obstacle).unwrap();
    assert_eq!(history.read(&Selection::ALL).unwrap().len(), QUEUE_RECORDS_MAX + 1);
    history.flush(NOW).unwrap();
    apply(&history, 1, full + 2, 1);
    history.flush(NOW).unwrap();
    let skipped = Subject::CatalogEntries { start: LogIndex(full), end: LogIndex(full + 2) };
    assert_eq!(holes(&dir), [Subject::Node(NodeId(0)), skipped]);
}
