//! Each case changes a history in which node 0 is killed, loses one record, and reports and exports it.

use std::collections::BTreeSet;

use super::{AFTERMATH_MS, LossCounts, RESPONSE_MS};
use crate::check::fixture::messages::NORMAL;
use crate::check::fixture::{ASYNC, Fixture, SYNC, finds, passes};
use crate::history::losses::{ClusterTime, Losses, Report, ReportedPartition, ReportedTopic, Window};
use crate::history::messages::{Form, MessageEvent, Outcome};
use crate::history::{Event, Fault, History, Sync, Value};

/// The last record of partition 0.
const OFFSET: i64 = 624;
const KILL_MS: u64 = 10_000;

fn with_report(mut fixture: Fixture, value: Value, change: impl FnOnce(&mut Report)) -> Fixture {
    let topic = ReportedTopic {
        name: "async".to_owned(),
        durability: "async/async".to_owned(),
        is_complete: true,
        partitions: vec![ReportedPartition { partition: 0, first_offset: OFFSET, end_offset: Some(OFFSET + 1) }],
        export: Ok([value].into()),
    };
    let mut report = Report {
        id: "1-7".to_owned(),
        is_rebuild: false,
        leader: Some(0),
        has_leader_responded: true,
        window: Window { from_ms: KILL_MS - 100, until_ms: Some(KILL_MS) },
        saved_on: Some(0),
        topics: vec![topic],
    };
    change(&mut report);
    let members = [0, 1, 2].into();
    let losses = Losses { reports: vec![report], members, has_fixed_modes: true, faults_known_since_ms: Some(0) };
    fixture.history.events.insert(0, Event::Losses(losses));
    fixture
}

fn lost(change: impl FnOnce(&mut Report)) -> Fixture {
    let mut fixture = Fixture::clean();
    let value = fixture.final_at(ASYNC, 0, OFFSET);
    fixture.lose_last_unseen(ASYNC);
    fixture.fault_of_leader(KILL_MS, Fault::Kill);
    with_report(fixture, value, change)
}

/// The saved record was never acknowledged.
fn nothing_lost(change: impl FnOnce(&mut Report)) -> Fixture {
    with_report(Fixture::clean(), Value::Foreign { digest: 1 }, change)
}

fn losses(fixture: &mut Fixture) -> &mut Losses {
    let Event::Losses(losses) = &mut fixture.history.events[0] else { panic!("the reports are the first event") };
    losses
}

/// The saved records end before the lost one.
fn incomplete(report: &mut Report) {
    let topic = &mut report.topics[0];
    topic.is_complete = false;
    topic.partitions[0].end_offset = Some(OFFSET);
    topic.export = Ok(BTreeSet::new());
}

fn passes_with(fixture: &Fixture, exported: u64) {
    assert_eq!(passes(fixture).losses, Some(LossCounts { lost: 1, reported: 1, exported }));
}

#[test]
fn reported_and_exported_loss_passes_also_from_a_file() {
    let mut file = Vec::new();
    lost(|_| {}).history.write(&mut file).expect("write to memory");
    passes_with(&Fixture { history: History::read(&file[..]).expect("read back") }, 1);
}

#[test]
fn report_must_match_position_leader_and_time() {
    let changes: [fn(&mut Report); 7] = [
        |report| report.topics[0].name = "sync".to_owned(),
        |report| report.topics[0].partitions[0].partition = 1,
        |report| report.topics[0].partitions[0].first_offset += 1,
        |report| report.topics[0].partitions[0].end_offset = Some(OFFSET),
        |report| report.leader = Some(1),
        |report| report.window.from_ms = KILL_MS,
        |report| report.window.until_ms = Some(KILL_MS - 100),
    ];
    for change in changes {
        finds(&lost(change), "loss_unreported");
    }
}

#[test]
fn lost_message_needs_a_report() {
    let mut fixture = Fixture::clean();
    let topic = &mut fixture.history.message_topics[usize::from(NORMAL)];
    topic.replication = Sync::Async;
    let name = topic.name.clone();
    let value = Value::Sent { producer: 99_999, sequence: 0 };
    fixture.push_message(MessageEvent::Sent {
        start_ms: KILL_MS - 20,
        time_ms: KILL_MS - 10,
        topic: NORMAL,
        value,
        form: Form::Plain,
        outcome: Outcome::Ok,
        offset: Some(OFFSET),
    });
    fixture.fault_of_leader(KILL_MS, Fault::Kill);
    let mut fixture = with_report(fixture, value, |report| report.topics[0].name = name);
    passes_with(&fixture, 1);
    losses(&mut fixture).reports.clear();
    finds(&fixture, "loss_unreported");
}

#[test]
fn complete_export_has_the_record_unless_its_disk_is_gone() {
    let failed = || lost(|report| report.topics[0].export = Err("the node no longer has the records".to_owned()));
    let mut fixture = failed();
    fixture.fault_of_leader(KILL_MS + 1_000, Fault::PowerLoss);
    finds(&fixture, "loss_export");
    fixture.history.events.push(Event::DiskReplaced { time_ms: 500_000, node: 0 });
    passes_with(&fixture, 0);
    losses(&mut fixture).reports[0].topics[0].export = Ok(BTreeSet::new());
    finds(&fixture, "loss_export");

    let mut fixture = failed();
    losses(&mut fixture).members.remove(&0);
    passes_with(&fixture, 0);
}

#[test]
fn only_a_disk_fault_of_its_leader_at_that_time_leaves_a_report_incomplete() {
    let mut fixture = lost(incomplete);
    fixture.fault_of_follower(KILL_MS, Fault::PowerLoss);
    fixture.history.events.push(Event::DiskFault { time_ms: KILL_MS + RESPONSE_MS + 1, node: 0 });
    finds(&fixture, "loss_unsettled");
    fixture.fault_of_leader(KILL_MS, Fault::PowerLoss);
    passes_with(&fixture, 0);

    let mut fixture = nothing_lost(incomplete);
    fixture.history.events.push(Event::DiskFault { time_ms: 0, node: 0 });
    passes(&fixture);
    losses(&mut fixture).reports[0].window = Window { from_ms: AFTERMATH_MS + 1, until_ms: None };
    finds(&fixture, "loss_unsettled");
}

#[test]
fn leader_responds_unless_it_has_left() {
    let mut fixture = lost(incomplete);
    fixture.fault_of_leader(KILL_MS, Fault::PowerLoss);
    losses(&mut fixture).reports[0].has_leader_responded = false;
    finds(&fixture, "loss_unsettled");
    losses(&mut fixture).members.remove(&0);
    passes_with(&fixture, 0);
}

#[test]
fn merged_report_has_no_leader_and_no_export() {
    let mut fixture = lost(incomplete);
    losses(&mut fixture).reports[0].leader = None;
    passes_with(&fixture, 0);
}

#[test]
fn only_a_rebuild_lists_a_durable_topic() {
    let mut fixture = nothing_lost(|report| report.topics[0].name = "sync".to_owned());
    fixture.history.topics[usize::from(SYNC)].flush = Sync::Sync;
    finds(&fixture, "loss_false_alarm");
    losses(&mut fixture).has_fixed_modes = false;
    passes(&fixture);
    losses(&mut fixture).reports[0].topics[0].durability = "sync/sync".to_owned();
    finds(&fixture, "loss_false_alarm");
    losses(&mut fixture).reports[0].is_rebuild = true;
    passes(&fixture);
}

#[test]
fn planned_changes_leave_no_open_report() {
    let mut fixture = nothing_lost(|_| {});
    for fault in [Fault::Stop, Fault::Transfer, Fault::Members] {
        fixture.fault_of_leader(9_000, fault);
    }
    // The last kill is at 7 s.
    for since_ms in [None, Some(7_000), Some(KILL_MS)] {
        losses(&mut fixture).faults_known_since_ms = since_ms;
        passes(&fixture);
    }
    losses(&mut fixture).faults_known_since_ms = Some(8_000);
    finds(&fixture, "loss_false_alarm");
}

#[test]
fn clock_error_widens_the_window() {
    let time = ClusterTime { origin_ms: 50_000, error_ms: 300 };
    assert_eq!(time.window(51_000, Some(52_000)), Window { from_ms: 700, until_ms: Some(2_300) });
    assert_eq!(time.window(0, None), Window::default());
}
