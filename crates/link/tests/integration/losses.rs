//! The loss report of a promotion.

use duolog_admin_api::{AlterLink, DeleteLink};
use duolog_broker::api::loss::GapCause;
use duolog_simulator::scenario;
use duolog_test_broker::until;
use duolog_types::Offset;
use duolog_types::link::StateKind;
use duolog_types::loss::LossStatus;

use crate::fixture::{LINK, Pair, settle};

fn count_reports(pair: &Pair) -> usize {
    pair.target.run(pair.target.operations().losses().list()).reports.len()
}

#[scenario]
fn a_fail_over_has_one_report_that_outlasts_its_link() {
    let pair = Pair::start().mirroring("a b");
    pair.alter(AlterLink { paused: Some(true), ..AlterLink::default() });
    settle();
    let written_at = pair.source.clock().now();
    pair.source.write("t", 0, "c d e");
    pair.fail_over("t");
    pair.fail_over("t");
    assert_eq!(pair.status().lag, None);
    pair.alter(AlterLink { paused: Some(false), ..AlterLink::default() });
    until("the lag has the records that only the source has", || pair.status().lag == Some(3));
    let request = DeleteLink { accept_loss: Some(true), ..DeleteLink::default() };
    pair.target.run(pair.links[0].delete(LINK.to_owned(), request)).unwrap();

    let (target, losses) = (&pair.target, pair.target.operations().losses());
    let [listed] = &target.run(losses.list()).reports[..] else { panic!("expected one report") };
    let report = target.run(losses.describe(listed.id)).unwrap().unwrap();
    assert_eq!((report.cause, report.status), (GapCause::Promotion, LossStatus::Possible));
    assert_eq!((report.topics[0].name.as_str(), report.topics[0].partitions[0].first_offset), ("t", Offset(2)));
    assert!(report.from <= written_at && Some(written_at) <= report.until, "{report:?}");
    let is_open = || {
        target
            .operations()
            .render_metrics()
            .lines()
            .any(|line| line.contains("open_loss_reports{") && line.ends_with(" 1"))
    };
    assert!(is_open());
    assert_eq!(target.run(losses.dismiss(report.id)), Ok(true));
    assert!(!is_open());
}

#[scenario]
fn a_planned_promotion_has_a_report_only_if_it_abandons_messages() {
    let pair = Pair::start().mirroring("a");
    pair.source.create_topic("u", 1, &[]);
    pair.catch_up("u", 0);
    pair.promote("u");
    assert_eq!(count_reports(&pair), 0);

    crate::fixture::commit(&pair.source, "g", 1);
    pair.source.create_topic("%DLQ%g", 1, &[]);
    pair.source.produce("%DLQ%g", 0, duolog_test_broker::batch("dead"));
    pair.abandon(StateKind::DeadLetters, r#"1 of group "g""#);
    assert_eq!(count_reports(&pair), 1);
}
