//! The memory that a link takes from the pools of its node.

use duolog_admin_api::AlterLink;
use duolog_broker::resources::PoolKind;
use duolog_simulator::scenario;
use duolog_test_broker::until;

use crate::fixture::{Pair, settle};

fn reserved_bytes(pair: &Pair) -> usize {
    pair.target.resources().usage(PoolKind::Responses).reserved_bytes
}

#[scenario]
fn fetched_batches_are_reserved_while_they_wait() {
    let pair = Pair::start();
    pair.source.write("t", 0, &"x".repeat(500_000));
    pair.create(AlterLink { throttle_bytes_per_second: Some(10_000), ..AlterLink::default() });
    until("the throttle holds the batch", || reserved_bytes(&pair) >= 500_000);
    pair.while_paused(|| assert_eq!(reserved_bytes(&pair), 0));
}

#[scenario]
fn a_link_continues_with_small_fetches_while_the_pools_are_full() {
    let pair = Pair::start().mirroring("a");
    let other = pair.target.resources().unlisted();
    let _full = PoolKind::ALL.map(|pool| other.count(pool, other.limit_bytes(pool)));
    settle();
    let own_bytes = || reserved_bytes(&pair) - other.limit_bytes(PoolKind::Responses);
    until("a small fetch waits for records", || (1..=32 << 10).contains(&own_bytes()));
    for _ in 0..4 {
        pair.source.write("t", 0, &"x".repeat(100_000));
    }
    until("all is copied", || pair.status().topics[0].partitions[0].end == Some(5));
}
