//! The creation, verification and deletion of links.

use std::time::{Duration, Instant};

use duolog_admin_api::{
    AlterLink, CreateLink, DeleteLink, DifferenceKind, RecordDifference, Verified, VerifyPartition,
};
use duolog_link::LinkError;
use duolog_simulator::scenario;
use duolog_types::TransactionOutcome;

use crate::fixture::{LINK, Pair, assert_contains, settle};

#[scenario]
fn a_dry_run_stores_nothing_and_a_name_is_used_once() {
    let pair = Pair::start();
    let request = Pair::request(AlterLink { topics: Some("t".to_owned()), ..AlterLink::default() });
    let assessment = pair.target.run(pair.links[0].create(CreateLink { dry_run: true, ..request.clone() })).unwrap();
    assert_eq!(assessment.topics[0].name, "t");
    assert!(pair.target.mirrors().links().is_empty());
    pair.create(AlterLink::default());
    assert!(matches!(pair.target.run(pair.links[0].create(request)), Err(LinkError::Conflict(_))));
}

#[scenario]
fn a_deletion_takes_mirrors_only_on_request_and_never_promoted_topics() {
    let pair = Pair::start().mirroring("a");
    assert_eq!(pair.promote("t").error, None);
    pair.source.create_topic("u", 1, &[]);
    pair.catch_up("u", 0);
    let delete = |deletes_topics| {
        let request = DeleteLink { delete_topics: Some(deletes_topics), accept_loss: None };
        pair.target.run(pair.links[0].delete(LINK.to_owned(), request))
    };
    assert_contains(&delete(false).unwrap_err().to_string(), "--delete-topics");
    pair.source.write("u", 0, "b");
    pair.catch_up("u", 0);

    delete(true).unwrap();
    settle();
    assert!(pair.source.has_topic("u") && !pair.target.has_topic("u"));
    assert_eq!(pair.target.read("t", 0), "0:a");
    assert!(matches!(delete(true), Err(LinkError::NotFound(_))));
}

/// Asserts that a deletion needs `accept_loss`, and that both attempts name the loss.
fn delete_with_loss(pair: &Pair, loss: &str) {
    let delete = |accept_loss| {
        let request = DeleteLink { delete_topics: Some(true), accept_loss };
        pair.target.run(pair.links[0].delete(LINK.to_owned(), request))
    };
    let links = pair.target.mirrors().links();
    assert_contains(&delete(None).unwrap_err().to_string(), loss);
    assert_eq!(pair.target.mirrors().links(), links);
    assert_contains(&delete(Some(true)).unwrap().notes.concat(), loss);
    assert!(pair.target.mirrors().links().is_empty());
}

#[scenario]
fn a_deletion_names_late_writes_that_no_pass_has_seen() {
    let pair = Pair::start().mirroring("a");
    pair.promote("t");
    pair.alter(AlterLink { sync_interval_ms: Some(3_600_000), ..AlterLink::default() });
    settle();
    pair.source.write("t", 0, "x y");
    delete_with_loss(&pair, r#"topic "t" has late writes at the source (offsets: 2)"#);
}

#[scenario]
fn a_deletion_without_the_source_names_the_unchecked_topics() {
    let mut pair = Pair::start().mirroring("a");
    pair.promote("t");
    pair.source.nodes.clear();
    delete_with_loss(&pair, r#"topic "t": its late writes are unknown"#);
}

#[scenario]
fn a_verification_compares_the_copied_records() {
    let mut pair = Pair::start().mirroring("a b");
    pair.source.end(pair.source.begin("t", "x"), TransactionOutcome::Abort);
    let disk = pair.source.copy_disk();
    pair.source.write("t", 0, "c1");
    pair.catch_up("t", 0);
    assert_eq!(pair.verify("t"), (3, Vec::new()));

    assert_eq!(pair.promote("t").error, None);
    pair.target.write("t", 0, "local");
    assert_eq!(pair.verify("t"), (3, Vec::new()));

    pair.replace_source(&disk, |source| assert_eq!(source.write("t", 0, "c2"), 4));
    assert_eq!(pair.verify("t"), (2, vec![RecordDifference { offset: 4, kind: DifferenceKind::Value }]));
}

fn verify_once(pair: &Pair) -> Result<Verified, LinkError> {
    let request = VerifyPartition { topic: "t".to_owned(), partition: 0, cursor: None };
    pair.target.run(pair.links[0].verify(LINK.to_owned(), request))
}

#[scenario]
fn a_verification_names_a_topic_that_the_source_has_deleted() {
    let pair = Pair::start().mirroring("a");
    pair.promote("t");
    pair.source.delete_topic("t");
    let started_at = Instant::now();
    let error = verify_once(&pair).unwrap_err().to_string();
    assert_contains(&error, "was deleted at the source");
    assert_contains(&error, "name the other topics");
    assert!(started_at.elapsed() < Duration::from_secs(5));
}

#[scenario]
fn a_verification_is_incomplete_while_a_paused_link_lacks_records() {
    let pair = Pair::start().mirroring("a");
    pair.while_paused(|| {
        assert!(verify_once(&pair).unwrap().incomplete.is_empty());
        pair.source.write("t", 0, "b c");
        assert_contains(&verify_once(&pair).unwrap().incomplete.concat(), "lacks 2 offsets");
    });
}
