use duolog_types::NodeId;
use tempfile::TempDir;

use super::index::AGE_MS_MAX;
use super::*;

fn owner() -> Owner {
    (BrokerGroupId(1), ReplicaId::new(NodeId(0), 4))
}

fn open(dir: &TempDir, room_bytes: u64, term: Option<u64>, power_losses: u64) -> DiscardedEntries {
    let store = DiscardedEntries::open(dir.path(), move || room_bytes);
    let newest = term.map(|term| Mark { term, index: u64::MAX });
    store.change(|index| index.register(owner(), newest, power_losses, false)).unwrap();
    store
}

/// Saves the entries 5 to 7 of term 3.
fn save(store: &DiscardedEntries) {
    let entries = (5..8).map(|index| (LogIndex(index), Bytes::from("body"))).collect();
    store.save(owner(), &Tail { by_term: [(3, entries)].into(), unread: None }, TimestampMs(0)).unwrap();
}

fn read(store: &DiscardedEntries, term: u64, index: u64) -> (usize, Coverage) {
    let (entries, coverage) = store.read(owner(), Mark { term, index });
    (entries.len(), coverage)
}

#[test]
fn repeated_save_gives_each_entry_beyond_the_gap_once() {
    let dir = TempDir::new().unwrap();
    save(&open(&dir, u64::MAX, None, 0));
    let store = open(&dir, u64::MAX, Some(4), 0);
    save(&store);
    for (term, index, count) in [(3, 4, 3), (3, 6, 1), (3, 7, 0), (2, 1, 0)] {
        assert_eq!(read(&store, term, index), (count, Coverage::Written));
    }
}

#[test]
fn power_loss_limits_only_the_terms_before_it() {
    let dir = TempDir::new().unwrap();
    open(&dir, u64::MAX, None, 0);
    save(&open(&dir, u64::MAX, Some(3), 1));
    let store = open(&dir, u64::MAX, Some(5), 1);
    assert_eq!([read(&store, 3, 4), read(&store, 4, 9)], [(3, Coverage::Flushed), (0, Coverage::Written)]);
}

#[test]
fn truncated_recovery_proves_nothing() {
    for power_losses in [0, 1] {
        let dir = TempDir::new().unwrap();
        let store = open(&dir, u64::MAX, None, 0);
        let newest = Some(Mark { term: 3, index: u64::MAX });
        store.change(|index| index.register(owner(), newest, power_losses, true)).unwrap();
        assert_eq!([read(&store, 3, 4), read(&store, 4, 9)], [(0, Coverage::Partial), (0, Coverage::Written)]);
    }
}

#[test]
fn saved_entries_outlive_a_failed_write_of_the_index() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir, u64::MAX, None, 0);
    save(&store);
    let obstacle = store.dir.join("index.tmp");
    fs::create_dir(&obstacle).unwrap();
    save(&store);
    fs::remove_dir(obstacle).unwrap();
    assert_eq!(read(&open(&dir, u64::MAX, Some(3), 0), 3, 4), (3, Coverage::Partial));
    assert!(!store.dir.join(STALE_INDEX_FILE).exists());
}

#[test]
fn entries_that_are_gone_are_never_denied() {
    let faults: [fn(&TempDir, &DiscardedEntries); 6] = [
        |dir, _| save(&open(dir, 10, Some(3), 0)),
        |_, store| {
            fs::create_dir(store.dir.join("index.tmp")).unwrap();
            save(store);
        },
        |_, store| {
            save(store);
            fs::write(store.dir.join("1"), "").unwrap();
        },
        |_, store| {
            save(store);
            fs::remove_dir_all(&store.dir).unwrap();
        },
        |_, store| {
            save(store);
            store.change(|index| index.expire(TimestampMs(AGE_MS_MAX + 1))).unwrap();
            assert!(!store.dir.join("1").exists());
        },
        |_, store| {
            let tail = Tail { unread: Some(Mark { term: 3, index: 5 }), ..Tail::default() };
            store.save(owner(), &tail, TimestampMs(0)).unwrap();
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let dir = TempDir::new().unwrap();
        fault(&dir, &open(&dir, u64::MAX, None, 0));
        let store = open(&dir, u64::MAX, Some(3), 0);
        assert_eq!(
            [read(&store, 3, 4), read(&store, 4, 9)],
            [(0, Coverage::Partial), (0, Coverage::Written)],
            "fault {number}"
        );
    }
}
