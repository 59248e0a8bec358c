//! The pause of transactional ids during a backup.

use duolog_state::command::{Command, TransactionAction, TransactionCommand, TransactionResult, TransactionUpdate};
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, Response};
use duolog_types::{FeatureLevel, LogIndex, ProducerId, Term, TimestampMs, TransactionError, TransactionalId};

fn init(now: i64) -> TransactionCommand {
    TransactionCommand::Update(vec![TransactionUpdate {
        id: TransactionalId("t".to_owned()),
        now: TimestampMs(now),
        written: None,
        new_producer_id: Some(ProducerId(1)),
        action: TransactionAction::Init { timeout_ms: 1_000, current: None },
    }])
}

#[test]
fn resume_succeeds_only_if_nothing_changed_during_the_pause() {
    let pause = |until| TransactionCommand::Pause { until: TimestampMs(until) };
    let resume = |until| TransactionCommand::Resume { until: TimestampMs(until) };
    let steps = [
        ("a pause", pause(10), true),
        ("an update during it", init(9), false),
        ("its end", resume(10), true),
        ("a late duplicate of the pause", pause(10), true),
        ("an update after its end", init(9), true),
        ("a duplicate of its end", resume(10), true),
        ("a second pause", pause(20), true),
        ("an update at its expiry", init(20), true),
        ("a duplicate of the expired pause", pause(20), true),
        ("the end of the expired pause", resume(20), false),
        ("a third pause", pause(30), true),
        ("the pause of another backup", pause(31), true),
        ("the end of the replaced pause", resume(30), false),
        ("an update during the other pause", init(21), false),
        ("a restore", TransactionCommand::Restore, true),
        ("an update after it", init(21), true),
    ];
    let mut machine = Machine::open(MemoryTables::new()).unwrap();
    for ((step, command, is_accepted), index) in steps.into_iter().zip(0..) {
        let body = Command::Transactions(command).encode(FeatureLevel::LATEST);
        let entry = AppliedEntry { index: LogIndex(index), term: Term(1), kind: EntryKind::Command, body };
        let response = machine.apply(&[entry]).unwrap().responses.remove(0);
        let concurrent = Response::Transactions(vec![TransactionResult::Rejected(TransactionError::Concurrent)]);
        assert_eq!(![Response::Unchanged, concurrent].contains(&response), is_accepted, "{step}: {response:?}");
    }
}
