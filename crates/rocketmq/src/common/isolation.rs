//! When an isolated node closes its client connections.
//!
//! No error makes a RocketMQ client reconnect. Behind a load balancer, it would stay at a node that serves nothing.

use std::time::Duration;

use duolog_broker::Broker;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::time::sleep;

/// The time before each disconnect. Held requests get their errors first: Go's consumer waits out a pull on a closed connection.
const DISCONNECT_DELAY: Duration = Duration::from_secs(2);

/// Yields an item whenever the node must close all connections.
pub(crate) fn disconnects(broker: &Broker) -> BoxStream<'static, ()> {
    let next = |broker: Broker| async move {
        let mut rounds = broker.replication().watch_silent();
        loop {
            while !broker.metadata().is_isolated() {
                rounds.changed().await.ok()?;
            }
            sleep(DISCONNECT_DELAY).await;
            if broker.metadata().is_isolated() {
                return Some(((), broker));
            }
        }
    };
    stream::unfold(broker.clone(), next).fuse().boxed()
}
