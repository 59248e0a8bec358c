//! Copied commits never get ahead of copied records. Group "g" reads topic "t", and writes topic "out".

use std::time::Duration;

use duolog_admin_api::{AlterLink, MirrorState};
use duolog_simulator::{pass, scenario};
use duolog_test_broker::until;
use duolog_types::TransactionOutcome::Abort;

use crate::fixture::{Pair, assert_contains, commit, committed, planned, settle};

fn start() -> Pair {
    let pair = Pair::start();
    pair.source.create_topic("out", 1, &[]);
    pair.mirroring("a b c d")
}

/// Commits at the source, and returns the copy after several passes.
fn copy(pair: &Pair, offset: i64) -> String {
    commit(&pair.source, "g", offset);
    pass(Duration::from_secs(10));
    committed(&pair.target, "g")
}

#[scenario]
fn a_commit_waits_for_output_behind_an_open_transaction_and_a_rewind_does_not() {
    let pair = start();
    assert_eq!(copy(&pair, 2), "2m");
    let open = pair.source.begin("out", "x");
    pair.source.write("out", 0, "C");
    assert_eq!(copy(&pair, 3), "2m");
    let status = pair.status();
    assert!(status.awaited_topics == ["out"] && status.commit_age_ms >= Some(10_000), "{status:?}");
    assert!(pair.send_promotion(planned(&["t"])).catching_up);
    assert_eq!(committed(&pair.target, "g"), "2m");
    assert_eq!(copy(&pair, 1), "1m");
    pair.source.end(open, Abort);
    assert_eq!(copy(&pair, 4), "4m");
}

#[scenario]
fn a_waiting_group_follows_the_log_start() {
    let pair = start();
    pair.source.begin("out", "x");
    assert_eq!(copy(&pair, 3), "0");
    pair.source.delete_records("t", 2);
    assert_eq!(copy(&pair, 4), "2");
}

#[scenario]
fn a_link_that_always_lags_still_copies_commits() {
    let pair = start();
    let mut open = pair.source.begin("out", "x0");
    for offset in 1..=3 {
        copy(&pair, offset);
        let next = pair.source.begin("out", &format!("x{offset}"));
        pair.source.end(std::mem::replace(&mut open, next), Abort);
    }
    assert!(["2m", "3m"].contains(&copy(&pair, 4).as_str()));
}

#[scenario]
fn a_stopped_or_missing_mirror_holds_commits_back_until_it_is_excluded() {
    let pair = start();
    assert_eq!(copy(&pair, 1), "1m");
    pair.source.delete_topic("out");
    pair.until_state("out", MirrorState::Stopped);
    pair.target.create_topic("taken", 1, &[]);
    pair.source.create_topic("taken", 1, &[]);
    for (excluded, awaited) in [("out", "taken"), ("taken", "out")] {
        pair.alter(AlterLink { exclude_topics: Some(excluded.to_owned()), ..AlterLink::default() });
        settle();
        assert_eq!(copy(&pair, 2), "1m");
        let problem = format!("topic {awaited:?}: no newer commit");
        assert_contains(&pair.status().problems.join("\n"), &problem);
        pair.assert_not_promotable(&problem);
    }
    pair.alter(AlterLink { exclude_topics: Some("out|taken".to_owned()), ..AlterLink::default() });
    until("the commit is copied", || committed(&pair.target, "g") == "2m");
}
