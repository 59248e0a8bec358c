//! The shares of the pools and of the connections.

use std::iter::from_fn;
use std::time::Duration;

use duolog_types::{Principal, Protocol, Session};
use futures_util::FutureExt;

use crate::PoolKind::{Requests, Responses};
use crate::{Admission, Client, Limits, Reservation, Resources, TooManyConnections};

const MIB: usize = 1 << 20;

fn node() -> Resources {
    Resources::new(Limits { request_bytes: 64 * MIB, response_bytes: 64 * MIB, ..Limits::default() })
}

fn session(user: &str, host: u8) -> Session {
    Session::new(Principal::User(user.into()), [10, 0, 0, host].into(), "default".into())
}

fn connect(node: &Resources, user: &str) -> Client {
    node.connect(&session(user, 1), Protocol::Kafka, Admission::Limited).unwrap()
}

/// Takes all that a user gets, with a connection for each MiB.
fn exhaust(node: &Resources, user: &str) -> Vec<Reservation> {
    from_fn(|| connect(node, user).try_reserve(Requests, MIB)).collect()
}

#[test]
fn each_connection_and_each_user_leaves_room() {
    let node = node();
    let alone = connect(&node, "ann");
    assert_eq!(Vec::from_iter(from_fn(|| alone.try_reserve(Requests, MIB))).len(), 27);
    let held = ["ann", "bob", "eve"].map(|user| exhaust(&node, user));
    assert_eq!(held.each_ref().map(Vec::len), [47, 12, 3]);
    drop((held, alone));
    assert_eq!((node.usage(Requests).reserved_bytes, node.clients()), (0, Vec::new()));
}

#[test]
fn smaller_request_of_the_same_user_passes() {
    let node = node();
    let _held = exhaust(&node, "ann");
    assert!(connect(&node, "ann").try_reserve(Requests, MIB / 4).is_some());
}

#[test]
fn allowance_is_granted_in_a_full_pool() {
    let node = node();
    let _full = connect(&node, "ann").count(Requests, 100 * MIB);
    let client = connect(&node, "ann");
    assert_eq!(Vec::from_iter(from_fn(|| client.try_reserve(Requests, 1 << 10))).len(), 32);
}

#[tokio::test(start_paused = true)]
async fn release_serves_the_user_that_holds_less() {
    let node = node();
    let mut held = exhaust(&node, "ann");
    let _rest = exhaust(&node, "bob");
    let ann = connect(&node, "ann");
    let bob = connect(&node, "bob");
    let [mut first, mut second] = [&ann, &bob].map(|client| Box::pin(client.reserve(Requests, MIB)));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    held.truncate(45);
    assert!((&mut first).now_or_never().is_none() && second.now_or_never().is_some());

    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(first.now_or_never().is_some(), "a starved request takes the overdraft");
}

#[tokio::test(start_paused = true)]
async fn oversized_requests_run_one_at_a_time_beside_the_others() {
    let node = node();
    let client = connect(&node, "ann");
    let mut first = client.reserve(Requests, 100 * MIB).await;
    let mut second = Box::pin(client.reserve(Requests, 100 * MIB));
    assert!((&mut second).now_or_never().is_none());
    assert!(client.try_reserve(Requests, MIB).is_some());
    first.resize(MIB);
    let _second = second.await;
    assert_eq!(node.usage(Requests).reserved_bytes, 101 * MIB);
}

#[tokio::test(start_paused = true)]
async fn cancelled_wait_holds_nothing() {
    for is_granted in [false, true] {
        let node = node();
        let client = connect(&node, "ann");
        let mut full = Some(client.count(Responses, 64 * MIB));
        let mut waiting = Box::pin(client.reserve(Responses, MIB));
        assert!((&mut waiting).now_or_never().is_none());
        full.take_if(|_| is_granted);
        drop((waiting, full));
        let usage = node.usage(Responses);
        assert_eq!((usage.reserved_bytes, usage.waiting, usage.shortages), (0, 0, 1));
    }
}

#[test]
fn connections_are_limited_by_address_and_user() {
    let node =
        Resources::new(Limits { connections_per_address_max: 2, connections_per_user_max: 1, ..Limits::default() });
    let connect = |user, host| node.connect(&session(user, host), Protocol::Kafka, Admission::Limited);
    let open = [connect("ann", 1).unwrap(), connect("bob", 1).unwrap()];
    assert_eq!(connect("ann", 2).unwrap_err(), TooManyConnections::OfUser("ann".into(), 1));
    assert_eq!(connect("eve", 1).unwrap_err(), TooManyConnections::OfAddress("10.0.0.1".into(), 2));
    node.connect(&session("ann", 1), Protocol::Kafka, Admission::Always).unwrap();
    node.connect(&session("ann", 1), Protocol::Remoting, Admission::Limited).unwrap();
    drop(open);
    connect("ann", 1).unwrap();
}

#[test]
fn no_user_takes_all_connections() {
    let node = node();
    let all =
        |user| Vec::from_iter(from_fn(|| node.connect(&session(user, 1), Protocol::Http, Admission::ShareOf(90)).ok()));
    assert_eq!(["ann", "bob"].map(all).map(|open| open.len()), [80, 9]);
}
